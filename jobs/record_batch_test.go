package jobs_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/internal/store"
)

func TestOneStatementGivesEachOfManyJobsItsOwnOutput(t *testing.T) {
	onEngines(t, []string{"postgres", "pgx"}, func(t *testing.T, b *testbed) {
		const n = 2001
		r := b.runner(nil)
		_, err := r.EnqueueMany(t.Context(), slices.Repeat([]jobs.Args{note{}}, n), nil)
		require.NoError(t, err)
		require.NoError(t, r.Store().Nodes().Register(t.Context(), store.Node{ID: "me"}))
		claimed, _, err := r.Store().Claims().Claim(t.Context(),
			store.Claim{Owner: "me", Queue: "default", Kinds: []store.Kind{{Name: "note"}}, Limit: n})
		require.NoError(t, err)

		var results []store.Result
		for _, j := range slices.Backward(claimed) {
			attempt := store.Attempt{ID: j.ID, Number: j.Attempt, Owner: "me", StartedUS: j.Now}
			results = append(results, store.Result{Attempt: attempt, Outcome: store.OutSucceeded, Output: fmt.Sprint(j.ID)})
		}
		results[5].StartedUS++ // a stale attempt

		tried, recorded, err := r.Store().Attempts().FinishFree(t.Context(), results, time.Minute)
		require.NoError(t, err)
		require.Equal(t, n-1, tried)
		require.Len(t, recorded, n-2)
		require.False(t, recorded[results[5].ID])
		require.EqualValues(t, n-2, b.number(`SELECT count(*) FROM nines_jobs WHERE output=id::text`))
	})
}

func TestOutputsNeedNoTransactionOnMySQL(t *testing.T) {
	withRowLocks(t, true, func(t *testing.T, b *testbed) {
		ctx := t.Context()
		r := b.runner(nil)
		for _, opts := range []*jobs.EnqueueOptions{nil, nil, nil, nil, {UniqueKey: "u"}, nil} {
			b.put(r, "", opts)
		}
		require.NoError(t, r.Store().Nodes().Register(ctx, store.Node{ID: "me"}))
		claimed, _, err := r.Store().Claims().Claim(ctx,
			store.Claim{Owner: "me", Queue: "default", Kinds: []store.Kind{{Name: "note"}}, Limit: 6})
		require.NoError(t, err)

		var results []store.Result
		for _, j := range claimed {
			attempt := store.Attempt{ID: j.ID, Number: j.Attempt, Owner: "me", StartedUS: j.Now}
			results = append(results, store.Result{Attempt: attempt, Outcome: store.OutSucceeded, Output: fmt.Sprint(j.ID)})
		}
		results[1].StartedUS++
		results[2].Number++
		lock := b.lockJob(results[3].ID)
		defer lock.Rollback()

		require.True(t, r.Store().Attempts().FinishesFree(store.OutSucceeded))
		tried, recorded, err := r.Store().Attempts().FinishFree(ctx, results[:1], time.Minute)
		require.NoError(t, err)
		require.Equal(t, 1, tried)
		require.True(t, recorded[results[0].ID])

		// The stale attempt does not share a statement with one of its claim; see isRunningAny.
		_, recorded, err = r.Store().Attempts().FinishFree(ctx, results[1:2], time.Minute)
		require.NoError(t, err)
		require.False(t, recorded[results[1].ID])

		tried, recorded, err = r.Store().Attempts().FinishFree(ctx,
			[]store.Result{results[5], results[2], results[3], results[4]}, time.Minute)
		require.NoError(t, err)
		require.Equal(t, 4, tried)
		for _, left := range results[2:5] {
			require.False(t, recorded[left.ID])
		}
		require.True(t, recorded[results[5].ID])
		require.EqualValues(t, 2, b.number(`SELECT count(*) FROM nines_jobs WHERE outcome='succeeded' AND output=CONCAT(id)`))
		require.EqualValues(t, 4, b.number(`SELECT count(*) FROM nines_jobs WHERE outcome='running'`))
	})
}

func TestOutputsAreRecordedWithSafeUpdates(t *testing.T) {
	onEngines(t, []string{"mariadb", "mysql8"}, func(t *testing.T, b *testbed) {
		ctx := t.Context()
		r := b.runner(nil)
		for range 3 {
			b.put(r, "", nil)
		}
		require.NoError(t, r.Store().Nodes().Register(ctx, store.Node{ID: "me"}))
		claimed, _, err := r.Store().Claims().Claim(ctx,
			store.Claim{Owner: "me", Queue: "default", Kinds: []store.Kind{{Name: "note"}}, Limit: 3})
		require.NoError(t, err)

		var results []store.Result
		for _, j := range claimed {
			attempt := store.Attempt{ID: j.ID, Number: j.Attempt, Owner: "me", StartedUS: j.Now}
			results = append(results, store.Result{Attempt: attempt, Outcome: store.OutSucceeded, Output: "1"})
		}

		b.dsn += "?sql_safe_updates=1"
		safe := b.runner(nil)
		require.NoError(t, safe.Migrate(ctx))
		tried, recorded, err := safe.Store().Attempts().FinishFree(ctx, results, time.Minute)
		require.NoError(t, err, "a refused statement leaves the jobs to a transaction")
		require.Equal(t, 3, tried)
		require.EqualValues(t, len(recorded), b.number(`SELECT count(*) FROM nines_jobs WHERE outcome='succeeded'`))
	})
}
