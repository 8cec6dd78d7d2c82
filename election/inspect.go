package election

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/election/internal/lease"
	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/part/inspect"
)

// Role returns "leader", the name of the Elector's card on the console.
func (*Elector) Role() string { return "leader" }

// Inspect describes the Elector to nines.Run and the console. Programs have no use for its result.
func (e *Elector) Inspect() inspect.Part {
	changes := func(_ context.Context, r inspect.Request) (inspect.Page, error) {
		e.mu.Lock()
		h := slices.Clone(e.history)
		e.mu.Unlock()
		return h.page(e.cfg.Members.ID(), r), nil
	}
	mutexes := func(ctx context.Context, r inspect.Request) (inspect.Page, error) {
		return heldMutexes(ctx, e.cfg.DB, e.dialect, r)
	}
	return inspect.Part{
		Owner:     e,
		Step:      inspect.StepElector,
		Readiness: inspect.Advisory,
		Stats:     func() any { return e.Stats() },
		Lists:     map[string]inspect.List{"changes": {Read: changes}, "mutexes": {Read: mutexes, Shared: true}},
	}
}

type changeRow struct {
	At     time.Time `json:"at"`
	Event  string    `json:"event"`
	Term   uint64    `json:"term"`
	Reason string    `json:"reason"`
	Leader string    `json:"leader,omitempty"` // the ID of the leader that the node saw
}

// page lists the changes of leadership that the node self made or saw, newest first.
func (h history) page(self string, r inspect.Request) (page inspect.Page) {
	for i, now := range slices.Backward(h) {
		before := change{}
		if i > 0 {
			before = h[i-1]
		} else if len(h) == maxHistory {
			break // the state before it may have been dropped
		}

		row := changeRow{At: now.at, Term: now.Term, Reason: r.Redact(now.Reason)}
		held := before.LeaderID == self
		holds := now.LeaderID == self
		switch {
		case holds && (!held || before.Term != now.Term):
			row.Event = "took the lead"
		case held && !holds:
			row.Event = "stopped leading"
			row.Term = before.Term
		case before.LeaderID != "" && !now.Known:
			row.Event = "lost track of the leader"
		case now.LeaderID != "" && (now.LeaderID != before.LeaderID || now.Term != before.Term):
			row.Event = "saw a leader"
			row.Leader = now.LeaderID
		default:
			continue
		}

		if key := inspect.Descending(now.at.UnixNano()); key > string(r.After) && !page.Add(r.Limit, key, row) {
			break
		}
	}
	return page
}

type mutexRow struct {
	Name  string    `json:"name"`
	Owner string    `json:"owner"`
	Since time.Time `json:"since"`
	TTL   float64   `json:"ttl_seconds"`
}

// heldMutexes lists the mutexes that any process holds in db, which is nil in an advisory election.
func heldMutexes(ctx context.Context, db DB, d dialect.Dialect, r inspect.Request) (page inspect.Page, err error) {
	if db == nil {
		return page, nil
	}
	held, err := lease.ListHeld(ctx, db, d, string(r.After), r.Find, r.Limit+1)
	if err != nil && lease.NoTable(err) {
		return page, nil
	}

	for _, m := range held {
		// A term is the database's clock at the acquisition, unless the clock was set back.
		page.Add(r.Limit, m.Name, mutexRow{m.Name, r.Redact(m.Owner), time.UnixMilli(int64(m.Term)), m.TTL.Seconds()})
	}
	return page, err
}
