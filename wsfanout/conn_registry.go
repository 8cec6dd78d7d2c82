package wsfanout

import (
	"strconv"
	"sync"
)

// A connRegistry indexes this node's client connections, including each Subscription that names a
// user. All of delivery is locked when it changes.
type connRegistry struct {
	all    map[*Conn]struct{}
	byID   map[string]*Conn
	byUser map[string]map[*Conn]struct{}
	// byClient maps a clientKey to the client's newest *Conn. It may be read without a lock.
	byClient sync.Map
}

// clientKey identifies a client across its connections. The user is part of the key, so that one
// user cannot replace the connection of another. The key is wire format; see takeover.
func clientKey(user, client string) string { return strconv.Quote(user) + client }

// addLocked registers a connection, unless its client has one with a higher number, which stays
// (R20). Equal numbers come from two pages that share an ID, and the later one wins. It returns the
// client's older connection, if any, which the caller must close.
func (r *connRegistry) addLocked(c *Conn) (older *Conn, added bool) {
	if c.clientKey != "" {
		if v, ok := r.byClient.Load(c.clientKey); ok {
			older = v.(*Conn)
			if older.number > c.number {
				return nil, false
			}
		}
		r.byClient.Store(c.clientKey, c)
	}

	r.all[c] = struct{}{}
	r.byID[c.id] = c
	if r.byUser[c.identity.User] == nil {
		r.byUser[c.identity.User] = map[*Conn]struct{}{}
	}
	r.byUser[c.identity.User][c] = struct{}{}
	return older, true
}

func (r *connRegistry) removeLocked(c *Conn) {
	delete(r.all, c)
	delete(r.byID, c.id)
	delete(r.byUser[c.identity.User], c)
	if len(r.byUser[c.identity.User]) == 0 {
		delete(r.byUser, c.identity.User)
	}
	if c.clientKey != "" {
		r.byClient.CompareAndDelete(c.clientKey, c)
	}
}

// closeOlder closes the connection of a client that has a newer one on another node.
func (r *connRegistry) closeOlder(t takeover) {
	if v, ok := r.byClient.Load(t.Key); ok {
		if c := v.(*Conn); c.number < t.Number {
			c.sock.Close(closeReplaced, "replaced by a newer connection of this client")
		}
	}
}
