package wsfanout

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	peerResponseTimeout  = 2 * time.Second // a peer that takes longer counts as unreachable
	maxConcurrentReauths = 16
)

// A reauthorizer keeps revoked users from receiving messages after this node was paused or cut off
// from the majority, when it may have missed their revocations. It has these states:
//
//	idle      Delivery runs. A pause, or the return of a peer after this node was cut off,
//	          begins a new round: all connections are held and the peers are greeted.
//	awaiting  The peers' Acks are outstanding. A peer sends its revocations before its Ack, so
//	          they have been applied when that arrives. The state ends with the last Ack, or
//	          after peerResponseTimeout.
//	checking  If consultApp is set, Reauthorize and Authorize are called for each held connection,
//	          and it is released or closed. Otherwise all are released at once.
//
// The application is not consulted if every awaited peer reports a pause of its own, because then
// the peer was the absent one. A new round may begin in any state, and only the latest round
// releases connections. A held connection keeps its positions, like a slow one, and so loses
// nothing that is still retained.
//
// Nodes that stayed in the majority keep delivering. A returning peer sends its revocations before
// any message, so they need no further check.
type reauthorizer struct {
	clock
	cfg      *Config
	log      *slog.Logger
	tasks    *taskGroup
	peers    *peers
	delivery *localConns

	mu *protocolLock // the protocol lock, which guards the fields below
	// awaited maps each peer that has yet to respond to the number of the greeting that it must
	// acknowledge. It is nil unless the state is awaiting.
	awaited    map[string]uint64
	since      time.Duration // when awaited became non-nil
	round      uint64        // counts the pauses and returns that have required a reauthorization
	consultApp bool          // this node was the absent one, so the application must be consulted
}

// beginLocked begins a new round. It holds all connections, greets the peers and awaits their Acks.
func (r *reauthorizer) beginLocked(peers ...*peer) {
	r.round++
	if r.awaited == nil {
		r.awaited = map[string]uint64{}
		r.since = r.now()
		r.delivery.Later(r.holdLocked)
	}
	for _, p := range peers {
		r.peers.greetLocked(p)
		r.awaited[p.id] = p.lastHello
	}
}

// pausedLocked begins a round after this process was paused. It awaits all current peers, because
// revocations that they sent during the pause may still be in flight.
func (r *reauthorizer) pausedLocked() {
	r.awaitJournalLocked()

	var peers []*peer
	for _, p := range r.peers.byID {
		if p.hubIsRunning() && slices.Contains(r.peers.lastAlive, p.id) && p.id != r.peers.self {
			peers = append(peers, p)
		}
	}
	if len(peers) > 0 {
		r.beginLocked(peers...)
		r.consultApp = true
	}
}

// journalKey stands in reauthorizer.awaited for the broker's journal of revocations.
const journalKey = ""

// awaitJournalLocked begins a round that awaits a read of the journal, if this hub depends on it.
// That wait has no timeout: the hub is not ready meanwhile, and rarely has messages to deliver.
func (r *reauthorizer) awaitJournalLocked() {
	if b := r.peers.bus; b != nil {
		r.beginLocked()
		r.delivery.Later(r.holdLocked) // this also holds the connections that came during the wait
		r.awaited[journalKey] = b.Recheck()
	}
}

// journalReadLocked handles a read of the journal like an Ack. The application is consulted only if
// revocations were lost.
func (r *reauthorizer) journalReadLocked(check uint64, lost bool) {
	if lost {
		r.awaitJournalLocked()
		r.consultApp = true
	}
	r.receiveAckLocked(journalKey, check, true)
}

// servingLocked begins a round for the subscriptions that waited while this node was not serving.
func (r *reauthorizer) servingLocked() {
	r.pausedLocked()
	if r.awaited == nil {
		r.beginLocked() // There is no peer, so checkTimeout ends the wait.
	}
}

// holdLocked suspends delivery to all connections. It runs as a step, with all of delivery locked.
func (r *reauthorizer) holdLocked() {
	for c := range r.delivery.conns.all {
		c.out.Held = true
	}
}

// receiveAckLocked handles a peer's Ack. An Ack for a greeting from before the round does not
// count, because the peer may have sent further revocations after it.
func (r *reauthorizer) receiveAckLocked(id string, hello uint64, stalled bool) {
	if n, ok := r.awaited[id]; ok && hello >= n {
		r.consultApp = r.consultApp || !stalled
		delete(r.awaited, id)
		if len(r.awaited) == 0 {
			r.endWaitLocked()
		}
	}
}

// checkTimeout stops waiting for peers that have not responded within peerResponseTimeout. The
// application is then consulted, since their revocations are unknown.
func (r *reauthorizer) checkTimeout() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.awaited == nil || r.now()-r.since <= peerResponseTimeout {
		return
	}
	if _, ok := r.awaited[journalKey]; !ok {
		r.consultApp = true
		r.endWaitLocked()
	}
}

// endWaitLocked ends the state awaiting, and starts a goroutine that checks or releases the
// connections.
func (r *reauthorizer) endWaitLocked() {
	r.awaited = nil
	round := r.round
	consultApp := r.consultApp

	r.tasks.spawnLocked(func(ctx context.Context) {
		if !consultApp {
			r.delivery.WithLock(func() {
				for c := range r.delivery.conns.all {
					r.releaseLocked(c, round)
				}
			})
			return
		}

		r.reauthorize(ctx, round)

		r.mu.Lock()
		defer r.mu.Unlock()
		if r.round == round {
			r.consultApp = false
		}
	})
}

// reauthorize checks all held connections with the application, maxConcurrentReauths at a time.
// It leaves the rest to a later round once that has begun.
func (r *reauthorizer) reauthorize(ctx context.Context, round uint64) {
	var held []*Conn
	r.delivery.WithLock(func() {
		for c := range r.delivery.conns.all {
			if c.out.Held {
				held = append(held, c)
			}
		}
	})
	if len(held) == 0 {
		return
	}

	if r.cfg.Reauthorize != nil || r.cfg.Authorize != nil {
		r.log.Info("node was unreachable; authorizing its connections again", "sockets", len(held))
	}

	next := make(chan *Conn)
	var wg sync.WaitGroup
	for range min(maxConcurrentReauths, cmp.Or(r.cfg.MaxAuthCalls, maxConcurrentReauths), len(held)) {
		wg.Go(func() {
			for c := range next {
				r.reauthorizeConn(ctx, c)
			}
		})
	}

	for _, c := range held {
		r.mu.Lock()
		superseded := r.round != round
		r.mu.Unlock()
		if superseded {
			break
		}
		next <- c
	}
	close(next)
	wg.Wait()
}

// reauthorizeConn checks the identity and the topics of a held connection, and releases or closes
// it.
func (r *reauthorizer) reauthorizeConn(ctx context.Context, c *Conn) {
	ctx, unbind := c.sock.Bind(ctx)
	defer unbind()
	ctx, cancel := context.WithTimeout(ctx, r.cfg.timeouts.callback)
	defer cancel()

	r.mu.Lock()
	round := r.round
	r.mu.Unlock()

	if r.cfg.Reauthorize != nil {
		switch r.retry(ctx, c, "Reauthorize", func() error { return r.cfg.Reauthorize(ctx, c.Identity()) }) {
		case authDenied:
			c.sock.Close(closeRevoked, "no longer authorized")
			return
		case authConnClosed:
			return
		}
	}

	var topics []string
	r.delivery.WithLock(func() { topics = slices.Sorted(maps.Keys(c.out.Subs)) })
	for _, t := range topics {
		// This may reveal a missed revocation, so it does not wait behind clients.
		check := func() error { return c.authorizeThrough(ctx, &authGate{}, c.Identity(), t) }
		switch r.retry(ctx, c, "Authorize", check) {
		case authDenied:
			r.delivery.WithLock(func() { c.forbidLocked(t) })
		case authConnClosed:
			return
		}
	}

	r.delivery.WithLock(func() { r.releaseLocked(c, round) })
}

// releaseLocked resumes delivery to a held connection, unless a later round has begun. It requires
// all of delivery locked, and takes the protocol lock.
func (r *reauthorizer) releaseLocked(c *Conn, round uint64) {
	r.mu.Lock()
	superseded := r.awaited != nil || r.round != round
	r.mu.Unlock()
	if c.out.Held && !superseded {
		c.out.Held = false
		c.hub.delivery.CatchUpAfterPauseLocked(&c.out)
	}
}

// An authResult is the application's decision about a connection.
type authResult uint8

const (
	authAllowed authResult = iota
	authDenied
	authConnClosed // the connection was closed before there was a decision
)

// retry calls check, which runs the named callback, until it returns nil or ErrForbidden. It closes
// the connection if check panics or ctx ends first.
func (r *reauthorizer) retry(ctx context.Context, c *Conn, callback string, check func() error) authResult {
	for !c.sock.Closing() {
		err := callRecovering(r.log, callback, check)
		switch {
		case err == nil:
			return authAllowed
		case errors.Is(err, ErrForbidden):
			return authDenied
		case errors.Is(err, errPanic):
			c.sock.Close(closeInternal, "internal error")
			return authConnClosed
		}

		select {
		case <-ctx.Done():
			if c.sock.Closing() {
				return authConnClosed
			}
			r.log.Warn("connection could not be authorized again", "user", c.identity.User, "error", err)
			c.sock.Close(closeTryLater, "cannot be authorized now: reconnect")
			return authConnClosed
		case <-time.After(200 * time.Millisecond):
		}
	}
	return authConnClosed
}
