//go:build unix

package faultnet

import (
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

// A BlackHole is a loopback address at which a dial gets no response, like that of a lost host. A
// Proxy cannot imitate that, because the kernel accepts its connections.
type BlackHole struct {
	addr    string
	sockets []io.Closer
}

// NewBlackHole opens a listener and fills its backlog, so that the kernel drops further requests.
func NewBlackHole() (*BlackHole, error) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, err
	}
	b := &BlackHole{addr: l.Addr().String(), sockets: []io.Closer{l}}

	if err := b.fill(l); err != nil {
		b.Close()
		return nil, fmt.Errorf("fill the backlog of %s: %w", b.addr, err)
	}
	return b, nil
}

func (b *BlackHole) fill(l *net.TCPListener) error {
	raw, err := l.SyscallConn()
	if err != nil {
		return err
	}

	var listenErr error
	err = raw.Control(func(fd uintptr) { listenErr = syscall.Listen(int(fd), 1) })
	if err := errors.Join(err, listenErr); err != nil {
		return err
	}

	for {
		c, err := net.DialTimeout("tcp", b.addr, time.Second)
		if isTimeout(err) {
			return nil
		}
		if err != nil {
			return err
		}
		b.sockets = append(b.sockets, c)
	}
}

// Addr returns the address.
func (b *BlackHole) Addr() string { return b.addr }

// Close frees the address.
func (b *BlackHole) Close() {
	for _, socket := range b.sockets {
		socket.Close()
	}
}
