package electiontest

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/nines-go/nines/election"
)

// Leader replaces an *election.Elector in tests. The test decides when it leads.
type Leader struct {
	id string

	mu            sync.Mutex
	state         election.State
	unfenced      bool // unfenced work is allowed
	heldTerm      uint64
	termEnded     chan struct{} // closed when the term has ended
	unfencedEnded chan struct{} // closed when Lead must end
	changed       chan struct{}
	callbacks     sync.WaitGroup
}

// NewLeader returns a Leader for the member called id. At first it knows of no leader.
func NewLeader(id string) *Leader {
	return &Leader{id: id, changed: make(chan struct{}), state: election.State{Reason: "not said yet"}}
}

// Grant makes this member lead, and returns the new term.
func (l *Leader) Grant() uint64 { return l.grant(true) }

// GrantFenced makes this member lead for fenced work only, as an Elector does right after the
// previous leader has crashed: LeadFenced runs, Lead does not, and IsLeader is false. A later
// Grant keeps the term.
func (l *Leader) GrantFenced() uint64 { return l.grant(false) }

func (l *Leader) grant(unfenced bool) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.heldTerm == 0 {
		l.heldTerm = l.state.Term + 1
		l.termEnded = make(chan struct{})
	}
	if unfenced && !l.unfenced {
		l.unfenced = true
		l.unfencedEnded = make(chan struct{})
	}

	l.setLocked(election.State{LeaderID: l.id, Term: l.heldTerm, Known: true, Leading: l.unfenced, Reason: "the test granted it"})
	return l.heldTerm
}

// Revoke ends this member's leadership. leader is the new leader, with the next term, or "" for
// none. When Revoke returns, the contexts of Lead and LeadFenced have ended. Use Wait to wait for
// their callbacks.
func (l *Leader) Revoke(leader string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unfenced {
		close(l.unfencedEnded)
	}
	if l.heldTerm != 0 {
		close(l.termEnded)
	}

	s := election.State{LeaderID: leader, Term: l.state.Term, Known: true, Reason: "the test revoked it"}
	if leader != "" {
		s.Term++
	}
	l.heldTerm = 0
	l.unfenced = false
	l.setLocked(s)
}

// Wait blocks until all callbacks of Lead and LeadFenced have returned.
func (l *Leader) Wait() { l.callbacks.Wait() }

func (l *Leader) setLocked(s election.State) {
	s.Since = l.state.Since
	if s.LeaderID != l.state.LeaderID || s.Term != l.state.Term {
		s.Since = time.Now().Round(0)
	}
	l.state = s
	close(l.changed)
	l.changed = make(chan struct{})
}

// IsLeader reports whether Grant was called last.
func (l *Leader) IsLeader() bool { return l.State().Leading }

// State returns the state that the last Grant, GrantFenced or Revoke has set.
func (l *Leader) State() election.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// Watch behaves like [election.Elector.Watch]. The sequence ends with ctx.
func (l *Leader) Watch(ctx context.Context) iter.Seq[election.State] {
	return func(yield func(election.State) bool) {
		var last election.State
		for first := true; ; first = false {
			l.mu.Lock()
			s := l.state
			changed := l.changed
			l.mu.Unlock()
			if first || s != last {
				last = s
				if ctx.Err() != nil || !yield(s) {
					return
				}
				continue
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Lead behaves like [election.Elector.Lead].
func (l *Leader) Lead(ctx context.Context, fn func(ctx context.Context, term uint64) error) error {
	return l.lead(ctx, fn, true)
}

// LeadFenced behaves like [election.Elector.LeadFenced].
func (l *Leader) LeadFenced(ctx context.Context, fn func(ctx context.Context, term uint64) error) error {
	return l.lead(ctx, fn, false)
}

func (l *Leader) lead(ctx context.Context, fn func(ctx context.Context, term uint64) error, unfenced bool) error {
	for {
		l.mu.Lock()
		term := l.heldTerm
		ended := l.termEnded
		changed := l.changed
		if unfenced {
			ended = l.unfencedEnded
		}
		enter := term != 0 && (l.unfenced || !unfenced)
		if enter {
			l.callbacks.Add(1)
		}
		l.mu.Unlock()

		if enter {
			if err, revoked := l.runCallback(ctx, ended, term, fn); !revoked {
				return err
			}
			continue
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// leadContext is a context that checks the leadership whenever it is consulted, so that it has
// ended by the time Revoke returns.
type leadContext struct {
	context.Context
	ended <-chan struct{}
	end   func()
}

func (c leadContext) check() {
	select {
	case <-c.ended:
		c.end()
	default:
	}
}

// Done checks the leadership and then returns the context's channel.
func (c leadContext) Done() <-chan struct{} { c.check(); return c.Context.Done() }

// Err checks the leadership and then returns the context's error.
func (c leadContext) Err() error { c.check(); return c.Context.Err() }

func (l *Leader) runCallback(ctx context.Context, ended <-chan struct{}, term uint64, fn func(ctx context.Context, term uint64) error) (err error, revoked bool) {
	defer l.callbacks.Done()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	end := func() { cancel(election.ErrNotLeader) }

	var watch sync.WaitGroup
	defer watch.Wait()
	done := make(chan struct{})
	defer close(done)
	watch.Go(func() {
		select {
		case <-ended:
			end()
		case <-done:
		}
	})

	err = fn(leadContext{ctx, ended, end}, term)
	select {
	case <-ended:
		return err, true
	default:
		return err, false
	}
}

// Fence returns election.ErrDeposed unless term is the current one, and then rolls tx back if it
// can. It runs no statement.
func (l *Leader) Fence(_ context.Context, tx election.Tx, term uint64) error {
	l.mu.Lock()
	ok := term != 0 && term == l.heldTerm
	l.mu.Unlock()
	if ok {
		return nil
	}
	if r, can := tx.(interface{ Rollback() error }); can {
		_ = r.Rollback()
	}
	return election.ErrDeposed
}

// Commit calls Fence and then commits tx.
func (l *Leader) Commit(ctx context.Context, tx election.CommitTx, term uint64) error {
	if err := l.Fence(ctx, tx, term); err != nil {
		return err
	}
	return tx.Commit()
}
