package ha_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/db/connbudget"
	"github.com/nines-go/nines/internal/part/stretch"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
	"github.com/nines-go/nines/jobs"
)

// A guest is a node with all parts that poll. It records its statements.
type guest struct {
	*ha.App
	pool *sql.DB
	ran  atomic.Int64
	hang atomic.Bool // blocks the statements on nines_outbox

	mu         sync.Mutex
	statements []string
}

const unmarked = "/* not housekeeping */"

func (g *guest) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (g *guest) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	for g.hang.Load() && strings.Contains(q.SQL, "nines_outbox") {
		time.Sleep(10 * time.Millisecond)
	}
	if !connbudget.IsHousekeeping(ctx) {
		q.SQL += unmarked
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.statements = append(g.statements, q.SQL)
	return ctx
}

// sent returns a function that counts the statements with a text from now on.
func (g *guest) sent(text string) func() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	from := len(g.statements)
	return func() int {
		g.mu.Lock()
		defer g.mu.Unlock()
		return strings.Count(strings.Join(g.statements[from:], "\n"), text)
	}
}

type errand struct{}

func (errand) Kind() string { return "errand" }

func startGuest(t *testing.T, dsn string, runnerConfig *jobs.Config) *guest {
	g, cfg := new(guest), must(pgx.ParseConfig(dsn))
	cfg.Tracer = g
	g.pool = stdlib.OpenDB(*cfg)
	t.Cleanup(func() { g.pool.Close() })
	g.App = open(t, g.pool, nil)
	runner := must(g.Jobs(runnerConfig))
	require.NoError(t, jobs.AddWorker(runner, func(context.Context, *jobs.Job[errand]) error { g.ran.Add(1); return nil }, nil))
	stretch.Timeouts(g.Node(), runner, must(g.Elector(nil)), must(g.Hub(nil)), must(g.Outbox(t.Context(), nil)))
	run(t, g.App, nil, noDelay)
	timing.Eventually(t, func() bool { return must(g.Elector(nil)).State().LeaderID != "" }, "the node knows the leader")
	return g
}

// A node keeps a spare connection until none of its heartbeats has been slow for some seconds. The
// parallel tests can keep this process too busy for that, so this one runs alone.
func TestIdleNodesShareConnectionsAndPolls(t *testing.T) {
	_, dsn := lab.Database(t)
	oldest, second, third := startGuest(t, dsn, nil), startGuest(t, dsn, nil), startGuest(t, dsn, nil)
	timing.EventuallySucceeds(t, func() error {
		// Each keeps a connection for heartbeats and one for listening, and two keep one for the lock.
		want := [3]int{3, 3, 2}
		kept := [3]int{oldest.pool.Stats().InUse, second.pool.Stats().InUse, third.pool.Stats().InUse}
		if kept != want {
			return fmt.Errorf("the nodes keep %v connections instead of %v", kept, want)
		}
		return nil
	})

	const outboxPoll, leasePoll, schedulePoll = "MAX(id),0) FROM nines_outbox", "SELECT term, holder", "min(next_us)"
	timing.Eventually(t, func() bool {
		polls, outbox, schedules := oldest.sent(outboxPoll), third.sent(outboxPoll), third.sent(schedulePoll)
		near, far, others := second.sent(leasePoll), third.sent(leasePoll), oldest.sent(unmarked)
		timing.Eventually(t, func() bool { return polls() >= 8 }, "the oldest node polls")
		return outbox()+schedules()+others() == 0 && 2*far() <= near()
	}, "the youngest node leaves the polls to the others, which mark them")

	ctx := timing.Context(t)
	sub := must(must(third.Hub(nil)).Subscribe(ctx, "news", nil))
	oldest.hang.Store(true)
	defer oldest.hang.Store(false)
	box, tx := must(open(t, newPool(t, "pgx", dsn), nil).Outbox(ctx, nil)), must(third.pool.Begin())
	require.NoError(t, box.Publish(ctx, tx, "news", []byte("from a command"), nil))
	require.NoError(t, tx.Commit())
	require.Equal(t, "from a command", string(must(sub.Next(ctx)).Data), "another node relays if the oldest hangs")
}

func TestOneJobWakesOnlyTheNodesThatItNeeds(t *testing.T) {
	t.Parallel()
	_, dsn := lab.Database(t)
	web := startGuest(t, dsn, &jobs.Config{Poll: time.Hour, NoWorkers: true})
	a, b := startGuest(t, dsn, &jobs.Config{Poll: time.Hour}), startGuest(t, dsn, &jobs.Config{Poll: time.Hour})
	// A stall can add wake-ups, but nothing removes any, so the cheapest job shows the cost.
	for from, want := range map[*guest]int{a: 0, web: 1} {
		timing.Eventually(t, func() bool {
			claims, ran := b.sent("SET attempt=attempt+1"), a.ran.Load()+b.ran.Load()
			tx := must(from.pool.Begin())
			must(must(from.Jobs(nil)).EnqueueTx(t.Context(), tx, errand{}, nil))
			require.NoError(t, tx.Commit())
			time.Sleep(300 * time.Millisecond)
			return a.ran.Load()+b.ran.Load() > ran && claims() == want
		}, "a job runs, and another node searches for it at most once")
	}
}

func TestUnlimitedPoolWithTooManyWorkersIsReported(t *testing.T) {
	t.Parallel()
	_, dsn := lab.Database(t)
	g := startGuest(t, dsn, &jobs.Config{Queues: map[string]int{"default": 5000}})
	warns := func() bool {
		err, ok := must(g.Jobs(nil)).Check(t.Context()).(*jobs.CheckError)
		return ok && err.Warning() && strings.Contains(err.Remedy(), "SetMaxOpenConns")
	}
	timing.Eventually(t, warns, "Check names the setting")
	g.pool.SetMaxOpenConns(10)
	timing.Eventually(t, func() bool { return !warns() }, "the setting cures it")
}
