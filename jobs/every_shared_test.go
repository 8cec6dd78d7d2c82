package jobs_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// workLog records the order in which jobs start, and the most that have run at once.
type workLog struct {
	mu            sync.Mutex
	order         string
	running, peak int
}

// work returns a function that takes the time d, and that appears in the order as letter.
func (l *workLog) work(letter string, d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		l.mu.Lock()
		l.order += letter
		l.running++
		l.peak = max(l.peak, l.running)
		l.mu.Unlock()
		time.Sleep(d)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.running--
		return nil
	}
}

// sharedWorkers returns a Runner with NoDedicatedWorkers and a backlog of urgent jobs. Each takes
// 700 ms and appears in the log as a dot.
func (b *testbed) sharedWorkers(workers, backlog int, clusterLimits map[string]int) (*jobs.Runner, *workLog) {
	r := b.runner(func(cfg *jobs.Config) {
		cfg.DB, cfg.Poll, cfg.ClusterLimits = localClock{b.db()}, time.Second, clusterLimits
		cfg.Queues, cfg.NoDedicatedWorkers = map[string]int{"default": workers}, true
	})
	log := new(workLog)
	work := log.work(".", 700*time.Millisecond)
	addNote(b.t, r, func(ctx context.Context, _ *jobs.Job[note]) error { return work(ctx) }, nil)
	b.putMany(r, backlog, "", &jobs.EnqueueOptions{Priority: -1_000_000})
	return r, log
}

func TestCallsTakeTheNextFreeWorker(t *testing.T) {
	simulated(t, func(t *testing.T, b *testbed) {
		r, log := b.sharedWorkers(1, 3, nil)
		for _, name := range []string{"a", "b", "c"} {
			require.NoError(t, r.Cron(name, "0 0 29 2 *", log.work(name, 10*time.Millisecond)))
		}
		require.NoError(t, r.RunNow(t.Context(), "b"))
		stop := b.run(r)
		time.Sleep(time.Second) // The second job of the backlog is running.
		for _, name := range []string{"c", "b", "a"} {
			require.NoError(t, r.RunNow(t.Context(), name))
		}
		time.Sleep(500 * time.Millisecond) // This leaves no time to wait for a poll.
		stop()
		require.Equal(t, "b..cba.", log.order)
		require.Equal(t, 1, log.peak)
	})
}

func TestCallsThatAreAlwaysDueStarveNothing(t *testing.T) {
	for name, c := range map[string]struct {
		workers, peak int
		clusterLimits map[string]int
	}{
		"one worker":    {1, 1, nil},
		"two workers":   {2, 2, nil},
		"cluster limit": {2, 1, map[string]int{"default": 1}},
	} {
		t.Run(name, func(t *testing.T) {
			simulatedOnAny(t, func(t *testing.T, b *testbed) {
				r, log := b.sharedWorkers(c.workers, 100, c.clusterLimits)
				for _, name := range []string{"a", "b", "c", "d"} {
					require.NoError(t, r.Every(name, time.Second, log.work(name, 1300*time.Millisecond)))
				}
				stop := b.run(r)
				time.Sleep(30 * time.Second)
				stop()
				require.Equal(t, c.peak, log.peak)
				for _, letter := range []string{"a", "b", "c", "d", "."} {
					require.Contains(t, log.order[len(log.order)/2:], letter, log.order)
				}
			})
		})
	}
}

func TestWarningAboutCallsBesideASingleWorker(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		for _, c := range []struct {
			workers                  int
			every, option, noWorkers bool
			warnings                 int
		}{
			{workers: 1},
			{workers: 1, every: true, warnings: 1},
			{workers: 2, every: true},
			{workers: 1, every: true, option: true},
			{workers: 1, every: true, noWorkers: true},
		} {
			var log strings.Builder
			r := b.runner(func(cfg *jobs.Config) {
				cfg.Queues, cfg.Logger = map[string]int{"default": c.workers}, slog.New(slog.NewTextHandler(&log, nil))
				cfg.NoDedicatedWorkers, cfg.NoWorkers = c.option, c.noWorkers
			})
			addNote(t, r, func(context.Context, *jobs.Job[note]) error { return nil }, nil)
			if c.every {
				b.tickers(r)
			}
			stop := b.run(r)
			time.Sleep(3 * poll)
			err := r.Check(t.Context())
			stop()
			require.Equal(t, c.warnings, strings.Count(log.String(), "NoDedicatedWorkers"), "%+v", c)
			if c.warnings > 0 {
				require.NoError(t, err)
			}
		}
	})
}
