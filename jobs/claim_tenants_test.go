package jobs_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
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

func TestThrottledTenantsAreNotVisitedForEachClaim(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		var scans atomic.Int64
		db := &watched{DB: open(t, b.driver, b.dsn), see: func(query string) {
			if strings.Contains(query, "FROM nines_job_tenants") && strings.Contains(query, "'t0050'") {
				scans.Add(1)
				time.Sleep(200 * time.Millisecond) // the slower the scan was, the longer it is valid
			}
		}}
		r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.Queues, cfg.Poll = db, map[string]int{"default": 1}, time.Hour })
		started, gate := make(chan string), make(chan struct{})
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			select {
			case started <- job.Args.Text:
				<-gate
			case <-ctx.Done():
			}
			return nil
		}, nil)
		b.putForTenants(r, 100, note{Text: "throttled"})
		b.throttleAll()
		b.putMany(r, 100, "plain", nil)
		delayed := b.put(r, "retried", &jobs.EnqueueOptions{Tenant: "t0020 b", RunAt: time.Now().Add(time.Hour)})
		b.run(r)
		t.Cleanup(func() { close(gate) })
		next := func() string { gate <- struct{}{}; return <-started }
		<-started
		for range 30 {
			require.Equal(t, "plain", next())
		}
		require.Less(t, scans.Load(), int64(10))

		b.put(b.runner(nil), "new", &jobs.EnqueueOptions{Tenant: "t0070 b"})
		require.Equal(t, "new", next(), "another process has enqueued for a new tenant")
		require.NoError(t, r.Retry(t.Context(), delayed))
		require.Contains(t, []string{next(), next()}, "retried")
		require.NoError(t, r.SetTenantRateLimit(t.Context(), "t0010", jobs.RateLimit{}))
		require.Contains(t, []string{next(), next()}, "throttled")
	})
}

// watched shows a test the queries outside transactions.
type watched struct {
	*sqlx.DB
	see func(query string)
}

func (w *watched) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	w.see(query)
	return w.DB.QueryContext(ctx, query, args...)
}

func TestOneClaimServesSeveralTenants(t *testing.T) {
	t.Parallel()
	onEngines(t, []string{"postgres", "pgx"}, func(t *testing.T, b *testbed) {
		r := b.runner(func(cfg *jobs.Config) { cfg.Queues = map[string]int{"default": 10} })
		addNote(t, r, func(ctx context.Context, _ *jobs.Job[note]) error { return awaitCancel(ctx) }, nil)
		tenants := []string{"", `a"'\{now}?$1`, "b", "ü", "z"}
		for _, tenant := range tenants {
			b.putMany(r, 20, "", &jobs.EnqueueOptions{Tenant: tenant})
		}
		b.run(r)
		b.reaches(10, `state=2`)
		require.EqualValues(t, 1, b.number(`SELECT count(DISTINCT started_us) FROM nines_jobs WHERE state=2`))
		require.EqualValues(t, 2, b.number(`SELECT max(n) FROM (SELECT count(*) AS n FROM nines_jobs WHERE state=2 GROUP BY queue) t`))
	})
}

// No queue is served during a tenant scan, so it must not take as long as a distant database makes
// it.
func TestSlowCensusIsCutShort(t *testing.T) {
	b := server(t)
	var counting atomic.Bool
	var pages atomic.Int64
	read := make(chan int64, 1)
	r := b.runner(func(cfg *jobs.Config) {
		cfg.Queues = map[string]int{"default": 1}
		cfg.DB = &watched{DB: open(t, b.driver, b.dsn), see: func(query string) {
			switch {
			case strings.Contains(query, "COALESCE(max(id),0)"):
				counting.Store(pages.Load() == 0)
			case strings.Contains(query, "WITH RECURSIVE l(name, i)") && counting.Load():
				pages.Add(1)
				time.Sleep(50 * time.Millisecond)
			case strings.Contains(query, "rate_log") && strings.Contains(query, "'t0") && counting.Swap(false):
				read <- pages.Load()
			}
		}}
	})
	r.SetCensusTimeout(100 * time.Millisecond)
	addNote(t, r, succeed, nil)
	b.putForTenants(r, 320, note{})
	b.throttleAll()
	b.run(r)
	require.LessOrEqual(t, <-read, int64(2))
}

// throttleAll uses up the rates of the tenants, each of which must have one job.
func (b *testbed) throttleAll() {
	b.exec(`INSERT INTO nines_job_tenants (name, rate_max, rate_us, rate_log) SELECT substr(queue,13), 1, 3600000000, ? FROM nines_jobs`,
		fmt.Sprintf(`[{"t":%d,"n":1}]`, time.Now().UnixMicro()))
}
