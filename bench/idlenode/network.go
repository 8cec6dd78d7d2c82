package main

import (
	"context"
	"net"
	"sync/atomic"
)

// sent counts the bytes written to all sockets, without TCP, UDP and IP headers.
var sent atomic.Int64

func count(n int, err error) (int, error) {
	sent.Add(int64(n))
	return n, err
}

// countingNetwork is the host's network, with writes added to sent.
type countingNetwork struct{}

func (countingNetwork) Listen(_ context.Context, addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	return listener{l}, err
}

func (countingNetwork) ListenPacket(_ context.Context, addr string) (net.PacketConn, error) {
	c, err := net.ListenPacket("udp", addr)
	return packetConn{c}, err
}

func (countingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	return conn{c}, err
}

type (
	listener   struct{ net.Listener }
	conn       struct{ net.Conn }
	packetConn struct{ net.PacketConn }
)

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return conn{c}, err
}

func (c conn) Write(b []byte) (int, error) { return count(c.Conn.Write(b)) }

func (c packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	return count(c.PacketConn.WriteTo(b, to))
}
