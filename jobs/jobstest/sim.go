package jobstest

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// Sim is a Runner in simulated time.
type Sim struct {
	// Runner is a real Runner. Add workers and schedules to it, and use it to manage jobs, but do
	// not call its Run method.
	Runner *jobs.Runner
	// Clock replaces the database's clock.
	Clock *Clock

	t testing.TB
}

// New returns a Sim on db whose clock shows start. cfg configures the Runner, except that its DB,
// Leader and Cluster are ignored. A nil cfg selects the defaults and discards the log.
func New(t testing.TB, db jobs.DB, start time.Time, cfg *jobs.Config) *Sim {
	t.Helper()
	var c jobs.Config
	if cfg != nil {
		c = *cfg
	}

	s := &Sim{Clock: NewClock(start), t: t}
	c.DB = DB(db, s.Clock)
	c.Leader = nil
	c.Cluster = nil
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	var err error
	s.Runner, err = jobs.New(c)
	require.NoError(t, err)
	return s
}

// Tick runs everything that is due now. It returns the final state of each job that it attempted,
// in the order of the attempts.
func (s *Sim) Tick() []jobs.Info {
	s.t.Helper()
	ran, _ := s.step()
	return ran
}

func (s *Sim) step() (ran []jobs.Info, next time.Time) {
	s.t.Helper()
	res, err := s.Runner.Step(s.t.Context())
	require.NoError(s.t, err)
	return s.infos(res.Ran), res.Next
}

func (s *Sim) infos(ids []int64) (infos []jobs.Info) {
	s.t.Helper()
	for _, id := range ids {
		info, err := s.Runner.Get(s.t.Context(), id)
		require.NoError(s.t, err)
		infos = append(infos, info)
	}
	return infos
}

// Advance advances the clock by d, and stops to run each slot, retry and delayed job at its time.
// It returns the results of those Ticks in order.
func (s *Sim) Advance(d time.Duration) (ran []jobs.Info) {
	s.t.Helper()
	end := s.Clock.Now().Add(d)
	for {
		some, next := s.step()
		ran = append(ran, some...)
		if next.IsZero() || next.After(end) {
			break
		}

		if next.After(s.Clock.Now()) {
			s.Clock.Set(next)
		} else { // the work is due but cannot proceed, such as a schedule that does not parse
			s.Clock.Add(min(time.Second, end.Sub(s.Clock.Now())))
			if !s.Clock.Now().Before(end) {
				break
			}
		}
	}

	s.Clock.Set(end)
	return append(ran, s.Tick()...)
}

// Do enqueues a job, runs everything that is due, and returns the job's state.
func (s *Sim) Do(args jobs.Args, opts *jobs.EnqueueOptions) jobs.Info {
	s.t.Helper()
	id, err := s.Runner.Enqueue(s.t.Context(), args, opts)
	require.NoError(s.t, err)
	s.Tick()
	return s.infos([]int64{id})[0]
}

// Jobs returns the jobs that a filter selects, oldest first.
func (s *Sim) Jobs(f jobs.Filter) (infos []jobs.Info) {
	s.t.Helper()
	for i, err := range s.Runner.List(s.t.Context(), f) {
		require.NoError(s.t, err)
		infos = append(infos, i)
	}
	slices.Reverse(infos)
	return infos
}
