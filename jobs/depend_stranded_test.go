package jobs_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/internal/store"
)

// endSilently ends a job without releasing those that wait for it.
func (b *testbed) endSilently(id int64, outcome string) {
	b.exec(`UPDATE nines_jobs SET state=3, outcome=?, done_us=? WHERE id=?`, outcome, time.Now().UnixMicro(), id)
}

// joinOfTwo returns two jobs that have succeeded, and one that still has its links to both.
func (b *testbed) joinOfTwo(r *jobs.Runner) (first, second, join int64) {
	first = b.put(r, "", nil)
	second = b.put(r, "", nil)
	join = b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(first, second)})
	_, err := r.Store().Dependencies().Link(b.t.Context())
	require.NoError(b.t, err)

	b.endSilently(first, "succeeded")
	b.endSilently(second, "succeeded")
	return first, second, join
}

// The open transaction imitates the second release. It has deleted one link without locking the
// job, and has left the job blocked because it saw the other.
func TestLastLinksAreRemovedBesideTheSecondRelease(t *testing.T) {
	t.Parallel()
	onEngines(t, []string{"postgres", "pgx", "mariadb", "mysql8"}, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		events := r.Store().Events()
		first, second, join := b.joinOfTwo(r)
		old := b.hold(`DELETE FROM nines_job_waits WHERE job_id=? AND after_id=?`, join, first)

		done := make(chan error, 1)
		go func() {
			_, _, err := events.Settle(t.Context(), store.Changes{Ended: []int64{second}})
			done <- err
		}()
		waiting := `SELECT count(*) FROM pg_stat_activity WHERE datname=current_database() AND wait_event_type='Lock'`
		if !b.postgres() {
			waiting = `SELECT count(*) FROM ` + lab.ProcessList + `
				WHERE db=DATABASE() AND id<>CONNECTION_ID() AND info LIKE '%nines_job_waits%FOR UPDATE%'`
		}
		timing.Eventually(t, func() bool { return len(done) > 0 || b.number(waiting) > 0 }, "Settle ends or waits")
		require.NoError(t, old.Commit())
		require.NoError(t, <-done)

		_, _, err := events.Drain(t.Context(), new(store.KeyWaiter)) // in case the wait has timed out
		require.NoError(t, err)

		if b.postgres() { // It takes no lock on the link, so the sweep repairs the job.
			addNote(t, r, succeed, nil)
			require.Equal(t, []int64{join}, b.stepOnce(r))
			return
		}
		require.EqualValues(t, store.Ready, b.number(`SELECT state FROM nines_jobs WHERE id=?`, join))
	})
}

func TestDependentJobsNeedNoUpdateOnLinks(t *testing.T) {
	b := server(t)
	first := b.put(b.runner(nil), "", nil)

	role := "r" + strings.ToLower(rand.Text())
	b.exec(`CREATE ROLE ` + role + ` LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO ` + role +
		`; REVOKE UPDATE ON nines_job_waits FROM ` + role)
	t.Cleanup(func() { b.exec(`DROP OWNED BY ` + role + `; DROP ROLE ` + role) })

	r := b.runner(func(cfg *jobs.Config) { cfg.DB = open(t, b.driver, b.dsn+" user="+role) })
	addNote(t, r, succeed, nil)
	second := b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(first)})
	require.Equal(t, []int64{first, second}, append(b.stepOnce(r), b.stepOnce(r)...))
}

// One node removes a link while another has removed the other link and has not committed.
func TestLastLinksAreRemovedByTwoNodes(t *testing.T) {
	withRowLocks(t, false, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		other := b.runner(nil).Store().Events()
		first, second, join := b.joinOfTwo(r)

		require.NoError(t, r.Store().InTx(t.Context(), func(tx *store.Store) error {
			_, _, err := tx.Events().Settle(t.Context(), store.Changes{Ended: []int64{first}})
			require.NoError(t, err)

			_, deferred, err := other.Settle(t.Context(), store.Changes{Ended: []int64{second}})
			require.True(t, deferred)
			return err
		}))

		_, _, err := other.Drain(t.Context(), new(store.KeyWaiter))
		require.NoError(t, err)
		require.EqualValues(t, store.Ready, b.number(`SELECT state FROM nines_jobs WHERE id=?`, join))
	})
}

// The statements imitate what races between earlier releases leave.
func TestSweepRepairsStrandedJobs(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		addNote(t, r, succeed, nil)
		parent := func() int64 { return b.put(r, "", &jobs.EnqueueOptions{Queue: "unserved"}) }
		after := func(ids ...int64) int64 { return b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(ids...)}) }

		good := parent()
		pruned := parent()
		failed := parent()
		deleted := parent()
		unfinished := b.put(r, "", &jobs.EnqueueOptions{Queue: "unserved", OrderKey: "taken"})

		keyless := after(good)
		withoutEdges := after(good, unfinished)
		free := []int64{
			keyless, after(good), after(pruned), after(good, pruned),
			b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(good), OrderKey: "free", LimitKey: "free"}),
		}
		doomed := []int64{after(good, failed), after(good, deleted)}
		blocked := []int64{
			withoutEdges, after(good, unfinished),
			b.put(r, "", &jobs.EnqueueOptions{OrderKey: "taken"}),
			b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(good), OrderKey: "taken"}),
		}
		b.put(r, "", &jobs.EnqueueOptions{After: jobs.After(good), RunAt: time.Now().Add(time.Hour)})
		require.Empty(t, b.stepOnce(r))

		b.endSilently(good, "succeeded")
		b.endSilently(failed, "failed")
		b.exec(`DELETE FROM nines_job_waits`)
		b.exec(`DELETE FROM nines_job_edges WHERE job_id=?`, withoutEdges)
		b.exec(`DELETE FROM nines_jobs WHERE id=?`, pruned)
		b.exec(`UPDATE nines_jobs SET after_ids=NULL, held=5 WHERE id=?`, keyless)
		_, err := r.DeleteMany(t.Context(), jobs.Filter{IDs: []int64{deleted}})
		require.NoError(t, err)

		require.ElementsMatch(t, free, b.stepOnce(r))
		for _, id := range doomed {
			require.Equal(t, "cancelled", b.info(r, id).State)
		}

		b.endSilently(unfinished, "succeeded")
		require.ElementsMatch(t, blocked, b.stepOnce(r))
	})
}

func TestStrandedJobKeepsARunnerFromIdling(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		_, _, join := b.joinOfTwo(b.runner(nil))
		b.exec(`DELETE FROM nines_job_waits`)

		r := b.runner(nil)
		addNote(t, r, succeed, nil)
		defer b.run(r)()
		b.awaitState(r, join, "succeeded")
		timing.Eventually(t, r.Idle, "the Runner is idle again")
	})
}

// The jobs that are rightly blocked share one time, and fill more than a page for each hold.
func TestSweepFindsStrandedJobsBehindABacklog(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		addNote(t, r, succeed, nil)
		past := time.Now().Add(-time.Hour)
		head := b.put(r, "", &jobs.EnqueueOptions{Queue: "unserved", OrderKey: "k"})
		b.putMany(r, 510, "", &jobs.EnqueueOptions{RunAt: past, After: jobs.After(head)})
		b.putMany(r, 510, "", &jobs.EnqueueOptions{RunAt: past, OrderKey: "k"})
		b.stepOnce(r)

		_, _, keyless := b.joinOfTwo(r)
		_, _, linkless := b.joinOfTwo(r)
		b.exec(`DELETE FROM nines_job_waits WHERE job_id>=?`, keyless)
		b.exec(`UPDATE nines_jobs SET after_ids=NULL, held=5 WHERE id=?`, keyless)

		var ran []int64
		for range 5 {
			ran = append(ran, b.stepOnce(r)...)
		}
		require.ElementsMatch(t, []int64{keyless, linkless}, ran)
	})
}
