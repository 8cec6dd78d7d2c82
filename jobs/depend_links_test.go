package jobs_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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
