package jobs_test

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
)

// A delayingDB imitates slow statements. It delays each query whose context has a delayKey.
type delayingDB struct {
	jobs.DB
	delayed atomic.Int64 // the number of such queries that have begun
}

type delayKey struct{}

func (db *delayingDB) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if delay, ok := ctx.Value(delayKey{}).(time.Duration); ok {
		db.delayed.Add(1)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	return db.DB.QueryContext(ctx, query, args...)
}

func TestClaimsOvertakeTheRunnersOtherStatements(t *testing.T) {
	b := server(t)
	db := new(delayingDB)
	r := b.runner(func(cfg *jobs.Config) {
		db.DB = cfg.DB
		cfg.DB = db
	})

	var delayedAtStart atomic.Int64
	addNote(t, r, func(context.Context, *jobs.Job[note]) error {
		delayedAtStart.Store(db.delayed.Load())
		return nil
	}, nil)
	b.run(r)
	b.awaitState(r, b.put(r, "", nil), "succeeded")

	ctx, cancel := context.WithCancel(connbudget.WithTask(t.Context(), "other loop"))
	var others sync.WaitGroup
	defer others.Wait()
	defer cancel()
	send := func(delay time.Duration) {
		others.Go(func() { _, _ = r.Store().Now(context.WithValue(ctx, delayKey{}, delay)) })
	}

	// With only one connection left, no other statement passes while one of the claimer runs.
	send(time.Hour)
	timing.Eventually(t, func() bool { return db.delayed.Load() == 1 }, "one connection is taken")
	const waiting = 1000
	for range waiting {
		send(10 * time.Millisecond)
	}
	timing.Eventually(t, func() bool { return db.delayed.Load() > 10 }, "the other statements run")

	b.put(r, "", &jobs.EnqueueOptions{Tenant: "acme"}) // A poll for tenants precedes its claim.
	timing.Eventually(t, func() bool { return delayedAtStart.Load() > 0 }, "the job starts")
	require.Less(t, delayedAtStart.Load(), int64(waiting))
}
