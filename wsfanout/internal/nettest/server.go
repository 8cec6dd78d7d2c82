// Package nettest serves HTTP over connections in memory, so that tests with real HTTP and WebSocket
// clients can run in a synctest bubble. Only tests import it.
//
// The URL of a server works with http.DefaultClient. Its port is above 65535, so it can never reach
// a real listener.
package nettest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

var (
	listeners sync.Map // *listener by address
	lastPort  atomic.Int64
)

func init() { http.DefaultTransport.(*http.Transport).RegisterProtocol("http", router{}) }

// A router passes the requests for servers in memory to a transport of that server, because a
// transport cannot be shared between bubbles.
type router struct{}

func (router) RoundTrip(r *http.Request) (*http.Response, error) {
	if l, ok := listeners.Load(r.URL.Host); ok {
		return l.(*listener).transport.RoundTrip(r)
	}
	return nil, http.ErrSkipAltProtocol
}

// NewServer is like httptest.NewServer, and closes the server when the test ends.
func NewServer(t testing.TB, h http.Handler) *httptest.Server {
	s := NewUnstartedServer(t, h)
	s.Start()
	return s
}

// NewUnstartedServer is like httptest.NewUnstartedServer, and closes the server when the test ends.
// The transport of its Client method must be given Dial.
func NewUnstartedServer(t testing.TB, h http.Handler) *httptest.Server {
	l := &listener{
		addr:      newAddr(),
		conns:     make(chan net.Conn),
		closed:    make(chan struct{}),
		transport: &http.Transport{DialContext: Dial},
	}
	listeners.Store(l.addr.String(), l)

	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	t.Cleanup(func() {
		s.CloseClientConnections()
		s.Close()
		l.transport.CloseIdleConnections()
		listeners.Delete(l.addr.String())
	})
	return s
}

func newAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1<<16 + int(lastPort.Add(1))}
}

// Dial connects to a server of this package.
func Dial(_ context.Context, _, addr string) (net.Conn, error) {
	if v, ok := listeners.Load(addr); ok {
		l := v.(*listener)
		near, far := newPair(newAddr(), l.addr)
		select {
		case l.conns <- far:
			return near, nil
		case <-l.closed:
		}
	}
	return nil, fmt.Errorf("nettest: dial %s: %w", addr, syscall.ECONNREFUSED)
}

type listener struct {
	addr      net.Addr
	transport *http.Transport
	conns     chan net.Conn
	closed    chan struct{}
	once      sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr { return l.addr }
