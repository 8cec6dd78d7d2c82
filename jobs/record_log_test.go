package jobs_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// A gatedLog is a handler that blocks the lines about failed jobs until open is closed.
type gatedLog struct {
	slog.Handler
	open           chan struct{}
	begun, written atomic.Int64
	latest         atomic.Int64 // the time of a line, in nanoseconds
}

func (l *gatedLog) Enabled(context.Context, slog.Level) bool { return true }

func (l *gatedLog) Handle(_ context.Context, line slog.Record) error {
	if strings.Contains(line.Message, "job failed") {
		l.begun.Add(1)
		<-l.open
		time.Sleep(10 * time.Millisecond)
		l.written.Add(1)
		l.latest.Store(line.Time.UnixNano())
	}
	return nil
}

// failingRunner returns a Runner with n jobs that fail. Those with another text succeed.
func (b *testbed) failingRunner(n int) (*jobs.Runner, *gatedLog) {
	log := &gatedLog{Handler: slog.DiscardHandler, open: make(chan struct{})}
	r := b.runner(func(cfg *jobs.Config) { cfg.Logger = slog.New(log) })
	addNote(b.t, r, func(_ context.Context, job *jobs.Job[note]) error {
		if job.Args.Text == "fail" {
			return errors.New("the address is refused")
		}
		return nil
	}, &jobs.WorkerOptions{MaxAttempts: 1})

	_, err := r.EnqueueMany(b.t.Context(), slices.Repeat([]jobs.Args{note{Text: "fail"}}, n), nil)
	require.NoError(b.t, err)
	return r, log
}

func TestBlockedLogHoldsBackNoResult(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		r, log := b.failingRunner(300)
		b.run(r)
		time.Sleep(time.Second)
		b.put(r, "succeed", nil)
		time.Sleep(time.Second)
		ended := b.number(`SELECT count(*) FROM nines_jobs WHERE state=3`)
		begun := log.begun.Load()
		opened := time.Now()

		close(log.open)
		require.EqualValues(t, 301, ended)
		require.EqualValues(t, 1, begun, "the program's own lines would wait behind all of these")
		time.Sleep(time.Second)
		shutdown(t, r)
		require.EqualValues(t, 300, log.written.Load(), "Shutdown waits for the lines")
		require.Less(t, log.latest.Load(), opened.UnixNano(), "a line has the time of its result")
	})
}

func TestStepLogsBeforeItReturns(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		r, log := b.failingRunner(3)
		close(log.open)
		b.stepOnce(r)
		require.EqualValues(t, 3, log.written.Load())
	})
}
