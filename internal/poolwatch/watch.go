// Package poolwatch looks after the application's connection pool. One loop tests a connection every
// two seconds, and acts on the result:
//
//	Result              Action
//	a read-only server  It replaces one connection, to learn whether the server's name has moved.
//	a new master        It closes the connections to read-only servers; see sweeper.
//	a closed session    It tries the next connection, as database/sql does.
//	no response         Package connbudget finds and closes the silent connections.
//	a refused login     The node leaves its work to healthy peers; see connbudget.Standing.
//
// It takes connections from the pool like any other user, so it never closes one that is in use. A
// router follows a new master by itself, and its probes say whether logins are refused.
package poolwatch

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dialect"
)

const (
	// testInterval keeps the cost at one statement a second with pgx, which first sends a ping.
	testInterval = 2 * time.Second
	testTimeout  = 2 * time.Second
	// A sweep misses the connections that are in use. So after a change of master, sweeps follow each
	// other at sweepInterval for sweepTime, and for up to extraSweepTime while they miss some.
	sweepInterval, sweepTime = 250 * time.Millisecond, 10 * time.Second
	extraSweepTime           = time.Minute
)

var errOldMaster = errors.New("it reaches a read-only server, and the background pool reaches the master")

// A watch is the state of the loop.
type watch struct {
	program    *sweeper
	background *sweeper        // nil without a second pool
	masters    map[string]bool // by server, whether it took writes when it was last seen
	sweepUntil time.Time
	hasMaster  bool // the last round has found a connection that takes writes
}

// Run watches db until ctx ends.
func Run(ctx context.Context, db connbudget.DB, d dialect.Dialect, log *slog.Logger) {
	paired := connbudget.HasBackground(db)
	needless := connbudget.RouterOf(db) != nil && !paired
	if d == dialect.SQLite || needless {
		return
	}

	w := &watch{program: newSweeper(db, d), masters: map[string]bool{}}
	if paired {
		defer connbudget.Attend(db, d)()
		w.background = newSweeper(connbudget.BackgroundOf(db), d)
	}

	ctx = connbudget.OnProgramPool(connbudget.Poll(ctx))
	if connbudget.KeepsNoneIdle(db) {
		_, _ = w.program.test(ctx) // It takes two tests to recognize a pgxpool.
	}

	var history refusals
	for ctx.Err() == nil {
		refusal := w.round(ctx)
		if paired && ctx.Err() == nil {
			publish(db, history.record(refusal != nil, time.Now()), refusal, log)
		}

		interval := testInterval
		if w.sweeping() && w.hasMaster {
			interval = sweepInterval
		}
		_ = backoff.Sleep(ctx, interval)
	}
}

func (w *watch) sweeping() bool {
	if w.program.incomplete {
		return time.Since(w.sweepUntil) < extraSweepTime
	}
	return time.Now().Before(w.sweepUntil)
}

// round tests and repairs the pool. It returns an error only if the pool is refused.
func (w *watch) round(ctx context.Context) error {
	w.hasMaster = false
	first, err := w.program.test(ctx)
	if err != nil {
		return asRefusal(err)
	}
	w.note(first)

	w.hasMaster = !first.readOnly
	if first.readOnly || w.sweeping() {
		for _, s := range w.program.sweep(ctx, first) {
			w.note(s)
			w.hasMaster = w.hasMaster || !s.readOnly
		}
	}

	settled := w.hasMaster && !w.sweeping()
	if w.background == nil || settled {
		return nil
	}

	other, err := w.background.test(ctx)
	if err != nil {
		return nil
	}
	if w.sweeping() { // Its polls can leave connections on the old master too.
		w.background.sweep(ctx, other)
	}

	sameServer := first.id != "" && first.id == other.id // Then only the user is read-only.
	if !w.hasMaster && !other.readOnly && !sameServer {
		return errOldMaster
	}
	return nil
}

// note starts the sweeps if s has become a master. A name for several masters does so once for each.
func (w *watch) note(s server) {
	if !s.readOnly && !w.masters[s.id] && len(w.masters) > 0 {
		w.sweepUntil = time.Now().Add(sweepTime)
	}
	w.masters[s.id] = !s.readOnly
}

// publish passes the standing of db to the parts.
func publish(db connbudget.DB, now connbudget.Standing, refusal error, log *slog.Logger) {
	before := connbudget.StandingOf(db)
	connbudget.SetStanding(db, now)

	switch {
	case now == before:
	case now == connbudget.Refused:
		log.Warn("ha: the application's pool is refused, so healthy peers get the leadership and new jobs",
			"error", refusal)
	case before == connbudget.Refused:
		log.Info("ha: the application's pool is no longer refused")
	}
}
