package jobs_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
)

func TestEveryReplacesATicker(t *testing.T) {
	t.Parallel()
	db, start := newTestbed(t, "sqlite").db(), time.Date(2027, 1, 2, 10, 5, 0, 0, time.UTC)
	calls := 0
	tick := func(context.Context) error {
		switch calls++; calls {
		case 1:
			return errors.New("not retried")
		case 2:
			panic("nor is this")
		}
		return nil
	}
	history := func(ran []jobs.Info) (all []string) {
		for _, job := range ran {
			all = append(all, job.Kind+" "+job.Slot.Format("15:04 ")+job.State)
		}
		return all
	}
	sim := newSim(t, db, start, nil)
	require.NoError(t, sim.Runner.Every("purge", 10*time.Minute, tick))
	require.Equal(t, []string{"every:purge 10:10 failed", "every:purge 10:20 failed", "every:purge 10:30 succeeded"},
		history(sim.Advance(30*time.Minute)))

	restarted := newSim(t, db, start.Add(2*time.Hour), nil)
	require.NoError(t, restarted.Runner.Every("purge", 10*time.Minute, tick))
	require.Equal(t, []string{"every:purge 12:00 succeeded"}, history(restarted.Tick()))
	require.Equal(t, 4, calls)
}

func TestCronCallsAFunctionAtClockTimes(t *testing.T) {
	t.Parallel()
	sim := newSim(t, newTestbed(t, "sqlite").db(), time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC), nil)
	var timeouts []time.Duration
	fn := func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		timeouts = append(timeouts, time.Until(deadline).Round(time.Hour))
		return errors.New("not retried")
	}
	require.NoError(t, sim.Runner.Cron("utc", "0 3 * * *", fn))
	require.NoError(t, sim.Runner.Cron("berlin", "CRON_TZ=Europe/Berlin 30 0 3 * * SAT", fn))
	var ran []string
	for _, job := range sim.Advance(28 * time.Hour) {
		ran = append(ran, job.Kind+job.Slot.Format(" Mon 15:04:05 ")+job.State)
	}
	require.Equal(t, []string{"every:berlin Sat 02:00:30 failed", "every:utc Sat 03:00:00 failed", "every:utc Sun 03:00:00 failed"}, ran)
	require.Equal(t, []time.Duration{7 * 24 * time.Hour, 24 * time.Hour, 24 * time.Hour}, timeouts)
}

func TestEveryRepeatsAnInterruptedCallOnAnotherNode(t *testing.T) {
	onAny(t, func(t *testing.T, b *testbed) {
		first, second, started := b.runner(nil), b.runner(nil), make(chan bool, 1)
		require.NoError(t, first.Every("purge", 9000*time.Hour, func(ctx context.Context) error {
			started <- true
			return awaitCancel(ctx)
		}))
		var calls atomic.Int64
		require.NoError(t, second.Every("purge", 9000*time.Hour, func(context.Context) error { calls.Add(1); return nil }))
		stop := b.run(first)
		require.NoError(t, first.RunNow(t.Context(), "purge"))
		<-started
		b.run(second)
		stop()
		timing.Eventually(t, func() bool { return calls.Load() == 1 })
	})
}

func TestEveryRejectsBadInput(t *testing.T) {
	t.Parallel()
	b, fn := newTestbed(t, "sqlite"), func(context.Context) error { return nil }
	r := b.runner(nil)
	require.NoError(t, r.Every(strings.Repeat("n", 122), time.Second, fn))
	require.NoError(t, r.Schedule("taken", jobs.Daily("03:00"), note{}, nil))
	elsewhere := b.runner(func(cfg *jobs.Config) { cfg.Queues = map[string]int{"mail": 1} })
	for want, err := range map[string]error{
		"the function is nil":     r.Every("a", time.Second, nil),
		"1 to 122 bytes":          r.Every(strings.Repeat("n", 123), time.Second, fn),
		"without spaces":          r.Every("a b", time.Second, fn),
		"interval 60ns":           r.Every("a", 60, fn),
		"has a worker already":    r.Every(strings.Repeat("n", 122), time.Second, fn),
		"is registered already":   r.Every("taken", time.Second, fn),
		`Cron "a": cron expr`:     r.Cron("a", "61 * * * *", fn),
		"use an IANA name":        r.Cron("a", "TZ=Mars/Olympus 0 3 * * *", fn),
		"an interval has none":    r.Cron("a", "TZ=UTC @every 1h", fn),
		"add it to Config.Queues": elsewhere.Every("a", time.Second, fn),
	} {
		require.ErrorContains(t, err, want)
	}
	require.Len(t, r.Stats().Kinds, 1, "a refused call must register nothing")
}
