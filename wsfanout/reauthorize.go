package wsfanout

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// A node that was paused or cut off may have missed a revocation. When it returns, it delivers
// nothing until its peers have sent their revocations and the application has authorized its
// sockets again. The sockets keep their positions meanwhile, like slow ones.
//
// Nodes that stayed in the majority keep delivering. A returning peer sends its revocations before
// any message, so they need no further check.

const (
	doubtTime     = 2 * time.Second // for peers to answer; one that does not is out of reach again
	reauthAtOnce  = 16
	reauthTimeout = 10 * time.Second
)

// doubt is a pending reauthorization. It is guarded by hub.mu.
type doubt struct {
	peers map[string]uint64 // that have to answer, and to which greeting; nil: none
	since time.Duration
	round uint64 // grows with each reason to doubt
	ask   bool   // this node was the absent one, so the application must be asked
}

// An absence is a period in which a peer is out of the view.
type absence struct {
	before int  // members when it began
	cutOff bool // at some time, no more than half of them were left
}

// awayLocked records which peers have left or rejoined the view.
func (h *Hub) awayLocked(before, alive []string) {
	for id, p := range h.peers {
		switch {
		case !p.hub || p.left || p.stopped || id == h.id:
		case slices.Contains(alive, id):
			h.returnedLocked(p)
		case p.away == nil && slices.Contains(before, id):
			p.away = &absence{before: len(before)}
		}
		if p.away != nil && 2*len(alive) <= p.away.before {
			p.away.cutOff = true
		}
	}
}

// returnedLocked ends the absence of a peer, if there is one.
func (h *Hub) returnedLocked(p *peer) {
	if p.away == nil {
		return
	}
	if _, ok := h.cfg.Transport.(lossReporter); !ok {
		p.unsure = true
	}
	if p.away.cutOff {
		h.doubtLocked(p)
	}
	p.away = nil
}

// stalledLocked reports whether a pause of this process explains its latest absence.
func (h *Hub) stalledLocked() bool {
	return h.pausedAt != 0 && h.now()-h.pausedAt < 2*doubtTime
}

// doubtLocked holds all sockets until the peer has answered.
func (h *Hub) doubtLocked(peers ...*peer) {
	h.doubt.round++
	if h.doubt.peers == nil {
		h.doubt.peers, h.doubt.since = map[string]uint64{}, h.now()
		h.delivery.enqueue(step{fn: h.holdLocked})
	}
	for _, p := range peers {
		p.greet()
		h.doubt.peers[p.id] = p.hello
	}
}

// pausedLocked doubts all peers: what they told meanwhile is still under way.
func (h *Hub) pausedLocked() {
	var peers []*peer
	for _, p := range h.peers {
		if p.hub && !p.left && !p.stopped && slices.Contains(h.lastAlive, p.id) && p.id != h.id {
			peers = append(peers, p)
		}
	}
	if len(peers) > 0 {
		h.doubtLocked(peers...)
		h.doubt.ask = true
	}
}

func (h *Hub) holdLocked() {
	for c := range h.delivery.conns {
		c.held = true
	}
}

// answeredLocked ends the doubt about a peer, unless it has answered to an earlier greeting.
func (h *Hub) answeredLocked(id string, hello uint64, stalled bool) {
	if n, ok := h.doubt.peers[id]; ok && hello >= n {
		h.doubt.ask = h.doubt.ask || !stalled
		if delete(h.doubt.peers, id); len(h.doubt.peers) == 0 {
			h.trustLocked()
		}
	}
}

// doubtTick does not wait for ever.
func (h *Hub) doubtTick() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.doubt.peers != nil && h.now()-h.doubt.since > doubtTime {
		h.doubt.ask = true
		h.trustLocked()
	}
}

func (h *Hub) trustLocked() {
	h.doubt.peers = nil
	round, ask := h.doubt.round, h.doubt.ask
	h.spawnLocked(func(ctx context.Context) {
		if !ask {
			h.delivery.with(func() {
				for c := range h.delivery.conns {
					h.releaseLocked(c, round)
				}
			})
			return
		}
		h.reauthorize(ctx)
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.doubt.round == round {
			h.doubt.ask = false
		}
	})
}

// reauthorize asks the application about all sockets that are held.
func (h *Hub) reauthorize(ctx context.Context) {
	var held []*Conn
	h.delivery.with(func() {
		for c := range h.delivery.conns {
			if c.held {
				held = append(held, c)
			}
		}
	})
	if len(held) == 0 {
		return
	}
	if h.cfg.Reauthorize != nil || h.cfg.Authorize != nil {
		h.log.Info("node was unreachable; authorizing its connections again", "sockets", len(held))
	}
	next := make(chan *Conn)
	var wg sync.WaitGroup
	for range min(reauthAtOnce, len(held)) {
		wg.Go(func() {
			for c := range next {
				h.reauthorizeConn(ctx, c)
			}
		})
	}
	for _, c := range held {
		next <- c
	}
	close(next)
	wg.Wait()
}

func (h *Hub) reauthorizeConn(ctx context.Context, c *Conn) {
	ctx, unbind := c.sock.Bind(ctx)
	defer unbind()
	ctx, cancel := context.WithTimeout(ctx, reauthTimeout)
	defer cancel()
	h.mu.Lock()
	round := h.doubt.round
	h.mu.Unlock()
	if h.cfg.Reauthorize != nil {
		switch h.ask(ctx, c, "Reauthorize", func() error { return h.cfg.Reauthorize(ctx, c.Identity()) }) {
		case no:
			c.sock.Close(closeRevoked, "no longer authorized")
			return
		case unknown:
			return
		}
	}
	var topics []string
	h.delivery.with(func() { topics = slices.Sorted(maps.Keys(c.subs)) })
	for _, t := range topics {
		switch h.ask(ctx, c, "Authorize", func() error { return c.authorize(ctx, c.Identity(), t) }) {
		case no:
			h.delivery.with(func() { c.forbidLocked(t) })
		case unknown:
			return
		}
	}
	h.delivery.with(func() { h.releaseLocked(c, round) })
}

// releaseLocked resumes delivery to a held socket, unless a later round is responsible for it.
func (h *Hub) releaseLocked(c *Conn, round uint64) {
	h.mu.Lock()
	again := h.doubt.peers != nil || h.doubt.round != round
	h.mu.Unlock()
	if c.held && !again {
		c.held = false
		c.released = true
		h.delivery.resumeLocked(c)
		c.released = false
	}
}

// verdict is what the application says about a socket.
type verdict uint8

const (
	yes verdict = iota
	no
	unknown // the socket has been closed
)

// ask repeats a question that failed for other reasons than that the answer is no.
func (h *Hub) ask(ctx context.Context, c *Conn, callback string, question func() error) verdict {
	for !c.sock.Closing() {
		err := guarded(h.log, callback, question)
		switch {
		case err == nil:
			return yes
		case errors.Is(err, ErrForbidden):
			return no
		case errors.Is(err, errPanic):
			c.sock.Close(closeInternal, "internal error")
			return unknown
		}
		select {
		case <-ctx.Done():
			if c.sock.Closing() {
				return unknown
			}
			h.log.Warn("connection could not be authorized again", "user", c.who.User, "error", err)
			c.sock.Close(closeTryLater, "cannot be authorized now: reconnect")
			return unknown
		case <-time.After(200 * time.Millisecond):
		}
	}
	return unknown
}
