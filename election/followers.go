package election

import (
	"context"
	"sync"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dialect"
)

// followers is what a leader knows of the other candidates' EarlyLead. A leader whose lock session
// is late may continue unfenced work only if every successor would wait for its lease to expire, as
// one with Quiet does; see sessionIsLate.
//
// A candidate that has not stated its setting may be a release before 0.1.6 with Proven. It counts
// even after it has vanished from the view, because the firewall that fakes the leader's death can
// also fake the follower's.
type followers struct {
	mu    sync.Mutex
	term  uint64
	quiet map[string]bool // by member ID
}

// enterLocked forgets earlier terms, and reports whether term is the latest.
func (f *followers) enterLocked(term uint64) bool {
	if term > f.term {
		f.term = term
		f.quiet = map[string]bool{}
	}
	return term == f.term
}

// record notes what a follower has stated.
func (f *followers) record(id string, term uint64, quiet bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.enterLocked(term) {
		f.quiet[id] = quiet
	}
}

// observe adds the candidates of the current view, and forgets those that no longer matter.
func (f *followers) observe(m Membership, term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.enterLocked(term) {
		return
	}

	for _, id := range m.Alive() {
		if _, known := f.quiet[id]; !known && id != m.ID() {
			f.quiet[id] = false
		}
	}

	for id, quiet := range f.quiet {
		fate := m.Fate(id)
		diedQuiet := quiet && fate == "dead"
		cannotLead := !quiet && m.Tag(id, tagCandidate) == "no"
		if fate == "left" || diedQuiet || cannotLead {
			delete(f.quiet, id)
		}
	}
}

// allQuiet reports whether every successor is known to wait for the lease of term.
func (f *followers) allQuiet(m Membership, term uint64) bool {
	f.observe(m, term)

	f.mu.Lock()
	defer f.mu.Unlock()
	for _, quiet := range f.quiet {
		if !quiet {
			return false
		}
	}
	return term == f.term
}

// An introduction is a follower's attempt to state its EarlyLead to the leader of a term.
type introduction struct {
	term   uint64
	cancel context.CancelFunc
}

// shareEarlyLead makes a leader track its followers, and a follower introduce itself once a term.
func (l *loop) shareEarlyLead() {
	e := l.e
	s := l.status
	if e.store == nil || e.dialect == dialect.SQLite { // There is no session lock.
		return
	}

	if s.HeldTerm != 0 {
		e.followers.observe(e.cfg.Members, s.HeldTerm)
	}

	if s.LeaderID == "" || s.Term == l.introduced.term {
		return
	}

	if l.introduced.cancel != nil {
		l.introduced.cancel()
	}
	ctx, cancel := context.WithCancel(l.ctx)
	l.introduced = introduction{s.Term, cancel}
	if s.LeaderID == e.cfg.Members.ID() {
		return
	}

	req := peerRequest{Op: "look", Term: s.Term, Quiet: e.cfg.EarlyLead == Quiet}
	l.wg.Go(func() {
		for try := 0; ctx.Err() == nil && !e.requestPeer(ctx, s.LeaderID, req, e.cfg.TTL); try++ {
			_ = backoff.Sleep(ctx, backoff.Delay(try, askTimeout, e.cfg.TTL))
		}
	})
}
