package wsfanout

import (
	"context"
	"crypto/rand"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// A revocation closes the connections of a user or, if it has topics, ends their subscriptions to
// those; the second kind is called a removal. Nodes pass revocations on, and keep them for
// unreachable peers, which receive them before anything else.
type revocation struct {
	ID      string   `json:"id"`
	User    string   `json:"user"`
	Session string   `json:"session,omitempty"`
	Topics  []string `json:"topics,omitempty"`
	// After is the time since the sender last responded to a greeting of the receiver, which knows
	// when that response came. Clocks are never compared, and a delay on the way does not matter.
	// After may be negative. Before the first response it counts from now.
	After time.Duration `json:"after"`

	at     time.Duration // on this hub's clock
	number uint64        // in the order of this hub
}

const (
	revokedAge  = 24 * time.Hour
	revokedMost = 10_000 // of each kind, so that removals cannot displace the others
)

// revocations holds the recent revocations that this node knows.
type revocations struct {
	number atomic.Uint64 // of the newest

	mu       sync.Mutex    // no other lock is taken under it
	closes   []*revocation // oldest first
	removals []*revocation
	ids      map[string]bool
	user     map[string][]*revocation // of closes
}

// add reports whether v is new.
func (r *revocations) add(v *revocation, now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ids[v.ID] {
		return false
	}
	if r.ids == nil {
		r.ids, r.user = map[string]bool{}, map[string][]*revocation{}
	}
	list := &r.removals
	if len(v.Topics) == 0 {
		list = &r.closes
		r.user[v.User] = append(r.user[v.User], v)
	}
	for len(*list) > 0 && (len(*list) >= revokedMost || now-(*list)[0].at > revokedAge) {
		old := (*list)[0]
		*list = (*list)[1:]
		delete(r.ids, old.ID)
		if list == &r.closes {
			if r.user[old.User] = r.user[old.User][1:]; len(r.user[old.User]) == 0 {
				delete(r.user, old.User)
			}
		}
	}
	v.number = r.number.Add(1)
	*list = append(*list, v)
	r.ids[v.ID] = true
	return true
}

// hits reports whether an identity that was authenticated at the given time has been revoked since.
func (r *revocations) hits(who Identity, at time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.user[who.User], func(v *revocation) bool { return v.hits(who, at) })
}

func (v *revocation) hits(who Identity, at time.Duration) bool {
	return v.User == who.User && (v.Session == "" || v.Session == who.Session) && at <= v.at
}

// tellRevoked queues the revocations that a peer has not been sent. The caller holds h.mu.
func (p *peer) tellRevoked() {
	r := &p.h.revoked
	if p.told == r.number.Load() {
		return
	}
	from := p.greeted
	if from == 0 {
		from = p.h.now()
	}
	unsent := func(list []*revocation) (out []revocation) {
		i := len(list)
		for i > 0 && list[i-1].number > p.told {
			i--
		}
		for _, v := range list[i:] {
			if v.at+10*time.Second > p.first { // a peer that started later has no older connection
				w := *v
				w.After = v.at - from
				out = append(out, w)
			}
		}
		return out
	}
	r.mu.Lock()
	// Removals have a field of their own, because older hubs would close the user's connections.
	c := &control{Revoked: unsent(r.closes), Removed: unsent(r.removals)}
	p.told = r.number.Load()
	r.mu.Unlock()
	if len(c.Revoked)+len(c.Removed) > 0 {
		p.items = append(p.items, item{control: c})
	}
}

// takeover reports that a client has a newer connection.
type takeover struct {
	Key    string `json:"key"`
	Number uint64 `json:"number"`
}

func clientKey(user, client string) string { return strconv.Quote(user) + client }

// Revoke closes the user's connections on all nodes, or only those of one session if session is not
// empty. The clients do not reconnect by themselves, but Authenticate must refuse any that do.
//
// Revoke returns when this node's connections are closing: their further frames are ignored, and
// the contexts of their running callbacks are canceled. A node that is unreachable applies the
// revocation before it delivers anything from the others, if it returns within 24 hours; see
// [Config.Reauthorize].
func (h *Hub) Revoke(ctx context.Context, user, session string) error {
	if h.closed() {
		return ErrClosed
	}
	h.revoke("", []revocation{{ID: rand.Text(), User: user, Session: session}})
	return nil
}

// revoke applies new revocations and passes them on. They are from the peer by, or take effect now
// if by is empty. When it returns they have been applied, even if another call added them.
func (h *Hub) revoke(by string, all []revocation) {
	h.mu.Lock()
	now := h.now()
	from := now
	if p := h.peers[by]; p != nil && p.answered != 0 {
		from = p.answered
	}
	h.mu.Unlock()
	fresh := false
	h.delivery.with(func() {
		for i := range all {
			v := &all[i]
			v.at = min(now, from+v.After) // late by the response's travel time, which misses no one
			if !h.revoked.add(v, now) {
				continue
			}
			fresh = true
			for c := range h.delivery.users[v.User] {
				for _, t := range v.Topics {
					c.removeLocked(t, v.at)
				}
				if len(v.Topics) == 0 && v.hits(c.Identity(), c.since) {
					c.sock.Close(closeRevoked, "revoked")
				}
			}
		}
	})
	if !fresh {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node != nil {
		for _, id := range h.viewLocked().Alive {
			if id != h.id {
				h.peerLocked(id).push(nil, nil)
			}
		}
	}
}

func (h *Hub) closeOlder(t takeover) {
	if v, ok := h.takeover.Load(t.Key); ok {
		if c := v.(*Conn); c.number < t.Number {
			c.sock.Close(closeReplaced, "replaced by a newer connection of this client")
		}
	}
}
