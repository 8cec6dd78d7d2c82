package transport

import (
	"net"
	"sync"
	"time"
)

// AdmitTimeout is the time that an incoming connection has to authenticate and state its kind.
const AdmitTimeout = 5 * time.Second

// Limits on the number of unauthenticated connections.
const (
	maxPendingPerHost = 8
	maxPending        = 64
)

// gate limits unauthenticated connections. When it is full, it closes the oldest.
type gate struct {
	mu         sync.Mutex
	waiting    []pending // oldest first
	turnedAway uint64
}

type pending struct {
	conn net.Conn
	host string
}

// enter registers a connection and sets its deadline. Calling leave frees its slot.
func (g *gate) enter(c net.Conn) (leave func()) {
	host := c.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	_ = c.SetDeadline(time.Now().Add(AdmitTimeout))

	g.mu.Lock()
	same := 0
	first := -1
	for i, s := range g.waiting {
		if s.host == host {
			same++
			if first < 0 {
				first = i
			}
		}
	}

	var drop net.Conn
	switch {
	case same >= maxPendingPerHost:
		drop = g.removeLocked(first)
	case len(g.waiting) >= maxPending:
		drop = g.removeLocked(0)
	}
	g.waiting = append(g.waiting, pending{c, host})
	g.mu.Unlock()

	if drop != nil {
		drop.Close()
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		for i, s := range g.waiting {
			if s.conn == c {
				g.waiting = append(g.waiting[:i], g.waiting[i+1:]...)
				return
			}
		}
	}
}

func (g *gate) removeLocked(i int) net.Conn {
	c := g.waiting[i].conn
	g.waiting = append(g.waiting[:i], g.waiting[i+1:]...)
	g.turnedAway++
	return c
}

func (g *gate) stats() (waiting int, turnedAway uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.waiting), g.turnedAway
}
