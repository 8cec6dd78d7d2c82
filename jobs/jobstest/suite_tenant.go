package jobstest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func (f *fixture) enqueueN(s *Sim, n int, opts jobs.EnqueueOptions) {
	f.t.Helper()
	_, err := s.Runner.EnqueueMany(f.t.Context(), slices.Repeat([]jobs.Args{task{}}, n), &opts)
	require.NoError(f.t, err)
}

func tenantTurns(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	_, err := s.Runner.EnqueueMany(t.Context(), slices.Repeat([]jobs.Args{other{}}, 40), &jobs.EnqueueOptions{Tenant: "a"})
	require.NoError(t, err)

	tenants := []string{"", "b", "b ", "B", "\tü'{now}?", strings.Repeat("é", 64)}
	for i, tenant := range tenants {
		f.enqueueN(s, 2, jobs.EnqueueOptions{Tenant: tenant, Priority: i})
	}

	var order []string
	for _, job := range s.Tick() {
		require.Equal(t, "default", job.Queue)
		order = append(order, job.Tenant)
	}
	require.Len(t, order, 2*len(tenants))
	require.ElementsMatch(t, tenants, order[:len(tenants)])
	require.Equal(t, map[string]int64{"default": 52}, s.Runner.Stats().Backlog)
	require.Len(t, s.Jobs(jobs.Filter{Queue: "default"}), 52)

	// A process that has not seen a tenant finds a job that another one has just released.
	first := f.enqueue(s, task{}, nil)
	second := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(first), Tenant: "c"})
	_, err = s.Runner.CancelMany(t.Context(), jobs.Filter{Tenant: "a"})
	require.NoError(t, err)
	require.Equal(t, []int64{first, second}, idsOf(f.sim(nil, nil).Tick()))

	// A tenant keeps its turn while the queue has no room.
	require.NoError(t, s.Runner.SetRateLimit(t.Context(), "", jobs.RateLimit{Max: 1, Interval: time.Minute}))
	for _, tenant := range tenants[:3] {
		f.enqueueN(s, 3, jobs.EnqueueOptions{Tenant: tenant})
	}
	order = nil
	for _, job := range s.Advance(2 * time.Minute) {
		order = append(order, job.Tenant)
	}
	require.ElementsMatch(t, tenants[:3], order)

	for _, bad := range []jobs.EnqueueOptions{{Tenant: "*"}, {Tenant: "\xff"}, {Tenant: tenants[5], Queue: strings.Repeat("q", 57)}} {
		_, err := s.Runner.Enqueue(t.Context(), task{}, &bad)
		require.ErrorContains(t, err, "EnqueueOptions.Tenant")
	}
}

func tenantRate(t *testing.T, f *fixture) {
	s := f.sim(&jobs.Config{Queues: map[string]int{"default": 1, "b": 1}}, nil)
	ctx := t.Context()
	require.NoError(t, errors.Join(
		s.Runner.SetTenantRateLimit(ctx, "*", jobs.RateLimit{Max: 1, Interval: time.Minute}),
		s.Runner.SetTenantRateLimit(ctx, "big ", jobs.RateLimit{Max: 3, Interval: time.Minute})))

	for _, tenant := range []string{"", "big ", "big", "small"} {
		f.enqueueN(s, 2, jobs.EnqueueOptions{Tenant: tenant})
		f.enqueueN(s, 2, jobs.EnqueueOptions{Tenant: tenant, Queue: "b"})
	}

	minutes := map[string]string{}
	for _, job := range s.Advance(150 * time.Second) {
		minutes[job.Tenant] += fmt.Sprint(job.Started.Sub(start).Minutes())
	}
	require.Equal(t, map[string]string{"": "0000", "big ": "0001", "big": "012", "small": "012"}, minutes)

	require.NoError(t, s.Runner.SetTenantRateLimit(ctx, "*", jobs.RateLimit{}))
	require.Len(t, s.Tick(), 2)
	require.ErrorContains(t, s.Runner.SetTenantRateLimit(ctx, "", jobs.RateLimit{}), "use 1 to")
	require.ErrorContains(t, s.Runner.SetTenantRateLimit(ctx, "a", jobs.RateLimit{Max: 1}), "use 1 to")
}

func setConcurrency(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	plain := f.enqueue(s, task{}, nil)
	added := f.enqueue(s, task{}, &jobs.EnqueueOptions{Queue: "new"})

	require.NoError(t, errors.Join(s.Runner.SetConcurrency("", 0), s.Runner.SetConcurrency("new", 7)))
	require.Equal(t, []int64{added}, idsOf(s.Tick()))
	require.Equal(t, map[string]int64{"new": 7}, s.Runner.Stats().Room)

	require.NoError(t, s.Runner.SetConcurrency("default", 1))
	require.Equal(t, []int64{plain}, idsOf(s.Tick()))
	require.ErrorContains(t, s.Runner.SetConcurrency("new", -1), "use 0 to")
}
