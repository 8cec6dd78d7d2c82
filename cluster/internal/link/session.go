package link

import (
	"errors"
	"maps"
)

// A session is one unbroken pair of streams between two processes. It survives reconnections and
// ends when either side drops its send queues. That side increments the session number, and the
// other side adopts the higher number at the next handshake. Each session has its own peer value,
// so sequence numbers restart at 1 and no frame of the old session is retransmitted.
//
// A legacy peer, which lacks FeatureSessions, cannot start a new session with this process. Drop
// therefore suspends its session instead of ending it: the queues are kept and new posts are
// refused. If its streams cannot be continued at all, the peer is evicted.
type session struct {
	number uint64
	ready  chan struct{} // closed once OnLoss has reported the previous session; nil for the first
}

var errSessionEnded = errors.New("the session has ended")

// wait blocks until payloads of the session may be delivered.
func (s session) wait() {
	if s.ready != nil {
		<-s.ready
	}
}

// Session returns the number of the current session with a process.
func (m *Mesh) Session(id string) uint64 {
	if p := m.peer(id); p != nil {
		return p.session.number
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sessions[id].number
}

// Drop ends the session with a process and frees its queue. Dialing continues, and posts return
// ErrSessionEnded until the next handshake. For a legacy peer, Drop keeps the session and the queue
// and only refuses posts, and it does nothing while the link is up.
func (m *Mesh) Drop(id string) {
	if p := m.peer(id); p != nil {
		p.drop()
	}
}

// Disconnect is like Drop, but also stops dialing. The process may still connect.
func (m *Mesh) Disconnect(id string) {
	p := m.peer(id)
	if p == nil {
		return
	}

	p.mu.Lock()
	p.wanted = false
	legacy := p.legacy
	p.mu.Unlock()

	if legacy {
		p.drop()
	} else {
		m.endSession(p, p.session.number+1, false)
	}
}

// Remove frees all state of a process. Unlike after Forget, the process may connect again.
func (m *Mesh) Remove(id string) {
	if p := m.peer(id); p != nil {
		m.endSession(p, p.session.number+1, false)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.sessions, id)
}

// Cancel undoes Connect for a process that has never been linked. Unlike Remove, it reports no
// loss.
func (m *Mesh) Cancel(id string) {
	if p := m.peer(id); p != nil {
		p.canceled.Store(true)
	}
	m.Remove(id)
}

// drop implements Mesh.Drop. It does nothing if the link is already suspended, or if the peer is
// legacy and its link is up.
func (p *peer) drop() {
	p.mu.Lock()
	end := !p.legacy && !p.suspended
	if p.legacy && !p.suspended && !p.up {
		p.suspended = true
		close(p.interrupt)
		p.interrupt = make(chan struct{})
	}
	p.mu.Unlock()

	if end {
		p.m.endSession(p, p.session.number+1, true)
	}
}

// abandon ends a session whose streams cannot be continued, or evicts the peer if it is legacy.
func (p *peer) abandon() {
	p.mu.Lock()
	legacy := p.legacy
	p.mu.Unlock()
	if legacy {
		p.m.evict(p, p.m.cfg.OnLegacyEvicted)
	} else {
		p.m.endSession(p, p.session.number+1, true)
	}
}

// endSession ends the session of p, unless it has ended already. With replace, a suspended peer
// for session next takes its place.
func (m *Mesh) endSession(p *peer, next uint64, replace bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || m.peer(p.id) != p {
		return
	}

	s := session{next, make(chan struct{})}
	m.sessions[p.id] = s
	p.finish(sessionEnded)

	peers := maps.Clone(*m.peers.Load())
	delete(peers, p.id)
	if replace {
		successor := newPeer(m, p.id)
		p.mu.Lock()
		successor.wanted = p.wanted
		successor.features = p.features
		successor.stats = p.stats
		p.mu.Unlock()

		successor.suspended = true
		successor.unreachable = true
		successor.connLost = true
		successor.deathReported = true
		peers[p.id] = successor
		if m.started {
			defer successor.start()
		}
	}
	m.peers.Store(&peers)

	// Report the loss only after the old session has delivered its last payload.
	m.wg.Go(func() {
		defer close(s.ready)
		if m.cfg.OnReset != nil {
			m.cfg.OnReset(p.id, next)
		}
		p.delivering.Wait()
		if m.cfg.OnLoss != nil && !p.canceled.Load() {
			m.cfg.OnLoss(p.id, next)
		}
	})
}

// syncSession records whether the sender of h is a legacy peer, and reports whether the sender is
// in the session of p. If the sender is in a later session, p is replaced by a peer for that
// session.
func (p *peer) syncSession(h hello) bool {
	legacy := h.features&p.m.features()&FeatureSessions == 0
	p.mu.Lock()
	p.legacy = legacy
	p.mu.Unlock()

	if !legacy && h.session > p.session.number {
		p.m.endSession(p, h.session, true)
	}
	return legacy || h.session == p.session.number
}

func (p *peer) reportMissedBroadcasts() {
	if p.m.cfg.OnAbsence != nil {
		p.m.cfg.OnAbsence()
	}
}
