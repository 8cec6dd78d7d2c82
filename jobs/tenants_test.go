package jobs_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// counted counts the queries and transactions of a pool.
type counted struct {
	*sqlx.DB
	n atomic.Int64
}

func (c *counted) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	c.n.Add(1)
	return c.DB.QueryContext(ctx, query, args...)
}

func (c *counted) Conn(ctx context.Context) (*sql.Conn, error) {
	c.n.Add(1)
	return c.DB.Conn(ctx)
}

// putForTenants enqueues the same jobs for each of n tenants.
func (b *testbed) putForTenants(r *jobs.Runner, n int, args ...jobs.Args) []int64 {
	var all []jobs.EnqueueRequest
	for i := range n {
		for _, a := range args {
			all = append(all, jobs.EnqueueRequest{Args: a, Options: jobs.EnqueueOptions{Tenant: fmt.Sprintf("t%04d", i)}})
		}
	}
	ids, err := r.EnqueueAll(b.t.Context(), all)
	require.NoError(b.t, err)
	return ids
}

func TestTenantsWithOtherKindsCostNoClaim(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		db := &counted{DB: open(t, b.driver, b.dsn)}
		r := b.runner(func(cfg *jobs.Config) { cfg.DB = db })
		addNote(t, r, succeed, nil)
		b.putForTenants(r, 500, memo{})
		want := []int64{b.put(r, "", &jobs.EnqueueOptions{Tenant: "t0031"}), b.put(r, "", &jobs.EnqueueOptions{Tenant: "t0400"})}
		require.Equal(t, want, b.stepOnce(r))
		db.n.Store(0)
		require.Empty(t, b.stepOnce(r))
		require.Less(t, db.n.Load(), int64(150))
	})
}

func TestTenantsCostNothingInAnotherQueue(t *testing.T) {
	b := server(t)
	db := &counted{DB: open(t, b.driver, b.dsn)}
	r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.Poll = db, time.Hour })
	addNote(t, r, succeed, nil)
	cost := func() int64 {
		b.putMany(r, 30, "", nil)
		db.n.Store(0)
		require.Len(t, b.stepOnce(r), 30)
		return db.n.Load()
	}
	before := cost()
	b.put(r, "", &jobs.EnqueueOptions{Queue: "other", Tenant: "a"})
	require.Less(t, cost(), before+15)
}

// Each process has time for only one job.
func TestTurnsContinueInTheNextProcess(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		ids := b.putForTenants(b.runner(nil), 3, note{}, note{})
		var ran []int64
		for range 3 {
			r := b.runner(nil)
			addNote(t, r, func(context.Context, *jobs.Job[note]) error { return r.SetConcurrency("", 0) }, nil)
			ran = slices.Concat(ran, b.stepOnce(r))
		}
		require.Equal(t, []int64{ids[0], ids[2], ids[4]}, ran)
	})
}

func TestDueBurstHoldsBackNoOtherTenant(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		sim := newSim(t, b.db(), newYear, nil)
		r, due := sim.Runner, newYear.Add(time.Hour)
		for _, key := range []string{"", "limited"} {
			for i, tenant := range []string{"big", "small", "big"} {
				b.putMany(r, []int{600, 2, 10}[i], "", &jobs.EnqueueOptions{
					Tenant: tenant, RunAt: due.Add(time.Duration(i) * time.Second), LimitKey: map[string]string{"limited": tenant}[key],
				})
			}
		}
		sim.Clock.Add(2 * time.Hour)
		_, err := r.Promote(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 3, b.number(`SELECT count(*) FROM nines_jobs WHERE state=1 AND queue='default for small'`))
	})
}
