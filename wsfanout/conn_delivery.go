package wsfanout

import (
	"context"

	"github.com/nines-go/nines/wsfanout/internal/delivery"
)

// localConns holds this node's connections beside their subscriptions, under the same locks.
type localConns struct {
	*delivery.Delivery
	conns  connRegistry
	runCtx context.Context // the context of Run; set before the first connection
}

func newLocalConns(d *delivery.Delivery) *localConns {
	return &localConns{
		Delivery: d,
		conns: connRegistry{
			all:    map[*Conn]struct{}{},
			byID:   map[string]*Conn{},
			byUser: map[string]map[*Conn]struct{}{},
		},
	}
}

// connOwner implements delivery.Owner, whose methods Conn must not export.
type connOwner struct{ *Conn }

func (c connOwner) User() string   { return c.identity.User }
func (c connOwner) MaxTopics() int { return c.maxTopics() }

func (c connOwner) Subscribed(s *delivery.Subscriber) {
	if c.pendingAuth != nil {
		s.AuthorizedAt = c.pendingAuth.since
	}
	c.notifySubscribe(s.Topic())
}

// initDelivery derives c.out from the other fields of a new connection.
func (c *Conn) initDelivery() {
	c.out = delivery.Client{
		Owner:      connOwner{c},
		Sock:       c.sock,
		InProcess:  c.kind == inProcess,
		Translated: c.kind == translated,
		Subs:       map[string]*delivery.Subscriber{},
	}
	if g := c.gateway; g != nil && g.perConn {
		c.out.PerConn = &delivery.Memberships{Name: g.Member, ByTopic: map[string]string{}}
	}
	if c.pausesWithNode() {
		c.out.Suspended = &c.hub.admission.suspended
	}
}

// detachLocked ends a subscription without notifying the client.
func (c *Conn) detachLocked(s *delivery.Subscriber, why UnsubscribeReason) {
	c.hub.delivery.DetachLocked(s)
	c.gateway.cancelExpiryLocked(s.Topic())
	c.notifyUnsubscribe(s.Topic(), why)
}

// denyLocked ends a subscription and notifies the client.
func (c *Conn) denyLocked(s *delivery.Subscriber, why UnsubscribeReason, code, text string) {
	c.detachLocked(s, why)
	if c.kind == inProcess { // It cannot tell its reader of one topic alone.
		c.sock.Close(closeRevoked, text)
		return
	}

	// A client that waits for the response to its request ignores anything else.
	c.deny(s.Topic(), s.PendingRef(), code, text)
}
