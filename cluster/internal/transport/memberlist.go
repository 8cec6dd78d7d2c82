package transport

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nines-go/nines/cluster/internal/slack"
)

// The methods of memberlist.NodeAwareTransport.

func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.cfg.Advertise.IP, t.cfg.Advertise.Port, nil
}

func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.send(kindGossip, b, addr)
}

func (t *Transport) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	return t.send(kindGossip, b, addr.Addr)
}

func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *Transport) StreamCh() <-chan net.Conn { return t.gossip }

func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout+slack.Of(t.cfg.Network))
	defer cancel()

	c, err := t.Dial(ctx, addr, kindGossip)
	if err != nil {
		return nil, err
	}
	c = t.Track(c)
	if c == nil {
		return nil, net.ErrClosed
	}
	return c, nil
}

func (t *Transport) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(addr.Addr, timeout)
}

// Shutdown does nothing: the port stays open until Close.
func (t *Transport) Shutdown() error { return nil }

var _ memberlist.NodeAwareTransport = (*Transport)(nil)
