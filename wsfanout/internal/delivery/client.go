package delivery

import (
	"errors"
	"sync/atomic"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// ErrTooManyTopics is why a connection cannot be subscribed to another topic.
var ErrTooManyTopics = errors.New("too many topics")

// An Owner is the hub's side of a connection. Its methods run under delivery's locks.
type Owner interface {
	ID() string
	User() string
	MaxTopics() int
	Subscribed(*Subscriber) // a subscription has been created
}

// A Client is delivery's side of a connection.
type Client struct {
	Owner      Owner
	Sock       *sock.Socket
	Suspended  *atomic.Bool // if not nil, delivery pauses while it is true
	PerConn    *Memberships // if not nil, its presence frames list connections instead of users
	InProcess  bool         // it is a wsfanout.Subscription
	HasDevice  bool         // its cursor is stored, so it must not pass a gap that could be filled later
	Translated bool         // it uses a gateway, whose positions cannot describe a fill

	// These fields change only while all of delivery is locked.
	Unregistered bool
	Held         bool // delivery is suspended for a reauthorization
	Lapsed       bool // delivery is suspended for a late refresh
	releasing    bool // a pause is ending; an expired position gives a gap, not a close
	Subs         map[string]*Subscriber

	closedAsSlow  atomic.Bool // it was closed because it read too slowly
	awaitingDrain atomic.Bool // a WhenDrained callback is registered
}

// Memberships holds the names of a connection in the presence of its Told topics.
type Memberships struct {
	Name    func(topic string) string // returns a new, unique name
	ByTopic map[string]string
}

// Paused reports whether delivery from the connection's topics is suspended.
func (c *Client) Paused() bool {
	return c.Held || c.Lapsed || (c.Suspended != nil && c.Suspended.Load())
}

// hasPresence reports whether the connection's user counts as present in its topics.
func (c *Client) hasPresence() bool { return !c.InProcess || c.Owner.User() != "" }

func (c *Client) send(f frame.Server) { c.Sock.Send(sock.Text(frame.Marshal(f))) }

// CatchUpAfterPauseLocked resumes delivery, unless the connection is still paused.
func (d *Delivery) CatchUpAfterPauseLocked(c *Client) {
	c.releasing = true
	d.resumeLocked(c)
	c.releasing = false
}
