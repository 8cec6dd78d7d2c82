package jobs_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// As one statement, each case would exceed MariaDB's default max_allowed_packet of 16 MiB.
func TestLargeJobsFitMariaDBPackets(t *testing.T) {
	t.Parallel()
	const count = 150
	text := strings.Repeat("'", 60_000) // the driver doubles it
	large := slices.Repeat([]jobs.Args{note{Text: text}}, count)

	for name, insert := range map[string]func(t *testing.T, b *testbed, r *jobs.Runner){
		"arguments": func(t *testing.T, _ *testbed, r *jobs.Runner) {
			_, err := r.EnqueueMany(t.Context(), large, nil)
			require.NoError(t, err)
		},
		"metadata": func(_ *testing.T, b *testbed, r *jobs.Runner) {
			b.putMany(r, count, "", &jobs.EnqueueOptions{Metadata: jobs.NewMetadata(map[string]string{"k": text})})
		},
		"slots": func(t *testing.T, b *testbed, r *jobs.Runner) {
			const interval = 1000 * time.Hour
			opts := &jobs.ScheduleOptions{CatchUp: jobs.All(count), Overlap: jobs.OverlapAllow}
			require.NoError(t, r.Schedule("large", jobs.Every(interval), large[0], opts))
			require.NoError(t, r.Register(t.Context()))
			b.exec(`UPDATE nines_job_schedules SET next_us=next_us-?`, count*interval.Microseconds())

			_, err := r.Tick(t.Context())
			require.NoError(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newTestbed(t, "mariadb")
			b.dsn += "?interpolateParams=true"

			insert(t, b, b.runner(nil))
			require.EqualValues(t, count, b.number(`SELECT count(*) FROM nines_jobs`))
		})
	}
}

// measuredTx records the bytes of its largest statement.
type measuredTx struct {
	jobs.Tx
	largest int
}

func (tx *measuredTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tx.largest = max(tx.largest, len(query)+len(fmt.Sprint(args...)))
	return tx.Tx.ExecContext(ctx, query, args...)
}

func (tx *measuredTx) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	tx.largest = max(tx.largest, len(query)+len(fmt.Sprint(args...)))
	return tx.Tx.QueryRowContext(ctx, query, args...)
}

// largeRequests returns 3 MB of jobs. The first has almost the largest arguments that are allowed.
func largeRequests() []jobs.EnqueueRequest {
	all := make([]jobs.EnqueueRequest, 21)
	for i := range all {
		all[i].Args = note{Text: strings.Repeat("x", 100_000), N: i}
	}
	all[0].Args = note{Text: strings.Repeat("x", 1<<20-18)}
	return all
}

func TestBulkEnqueueSplitsStatementsBySize(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		for _, keyed := range []bool{false, true} {
			all := largeRequests()
			distinct := len(all)
			if keyed {
				distinct-- // the last job repeats a key of an earlier statement
				for i := range all {
					all[i].Options.UniqueKey = fmt.Sprint(i % distinct)
				}
			}

			tx := b.db().MustBeginTx(t.Context(), nil)
			measured := &measuredTx{Tx: tx}
			ids, err := r.EnqueueAllTx(t.Context(), measured, all)
			require.NoError(t, err)
			require.NoError(t, tx.Commit())

			require.Less(t, measured.largest, 1_100_000)
			require.Len(t, ids, len(all))
			for i, id := range ids {
				require.Equal(t, i >= distinct, all[i].Duplicate, i)
				require.True(t, strings.HasSuffix(string(b.info(r, id).Args), fmt.Sprintf(`"N":%d}`, i%distinct)), i)
			}
		}
	})
}

func TestSplitBulkEnqueueIsAtomic(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		refused := jobs.EnqueueRequest{Args: note{}, Options: jobs.EnqueueOptions{After: jobs.After(1 << 40)}}

		_, err := b.runner(nil).EnqueueAll(t.Context(), append(largeRequests(), refused))
		require.ErrorIs(t, err, jobs.ErrNotFound)
		require.Zero(t, b.number(`SELECT count(*) FROM nines_jobs`))
	})
}
