package dbrouter

import (
	"context"
	"sync"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/dbrouter/internal/position"
)

// Choose is the hot path alone.
func (rd *Reader) Choose(ctx context.Context, query string) { _ = rd.begin(ctx, query) }

// Direct is a pool without a router.
func Direct(driver, dsn string) *sqlx.DB { return sqlx.MustOpen(driver, dsn) }

// Position is how far a server has come.
type Position = position.Position

// At is a position on PostgreSQL.
var At = position.WAL

// GTIDs is a position on MariaDB.
func GTIDs(list string) Position {
	l, _ := position.ParseMariaDB(list)
	return l.Position()
}

// Accepts reports whether a token says anything to the router.
func (r *Router) Accepts(token string) bool {
	tr := &track{r: r}
	tr.fold(token)
	return !tr.pinned.Load()
}

// SetIdentity makes the router one of another cluster.
func (r *Router) SetIdentity(id uint32) { r.identity.Store(id) }

// Asker returns what asks a server as sessions do; that returns what waits for the answer.
func Asker(server func() Position) func() func() Position {
	var a asker
	return func() func() Position {
		w := a.ask(true, func(fn func()) bool { go fn(); return true }, func() (*view, error) { return &view{at: server()}, nil })
		return func() Position { <-w.done; return w.view.at }
	}
}

// Moves tells of the first addresses of a data source, and of each change.
func Moves(ctx context.Context, wg *sync.WaitGroup, dsn string) <-chan struct{} {
	return newPlaces(ctx, wg, dsn).moved
}

// Remembered is how many bytes of statements are kept.
func (r *Router) Remembered() int { return r.verdicts.Size() }

// Claim is what a data source says about being the master.
func Claim(writable bool, at Position) claim { return claim{writable: writable, at: at} }

// Follow decides who is the master.
var Follow = follow

// Budget is that of attempts on other sources.
type Budget = budget

// Take asks for another attempt.
func (b *budget) Take(reads uint32, limit int) bool { return b.take(reads, limit) }

// Claims is an empty list of them.
func Claims() []claim { return nil }

// Flights is how many calls the router would cancel.
func (r *Router) Flights() (n int) {
	for _, s := range r.top.Load().sources() {
		n += s.flights.Len()
	}
	return n
}
