package jobs_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// countWakeups adds a member to w that counts the announcements of jobs.
func countWakeups(w *fakeCluster) *atomic.Int64 {
	n, peer := new(atomic.Int64), w.join("peer")
	for _, topic := range []string{"nines.jobs.wake", "nines.jobs.due"} {
		peer.Handle(topic, func(context.Context, string, []byte) ([]byte, error) { n.Add(1); return nil, nil })
	}
	return n
}

// commitBlindDB imitates a server that has no connection left for the test of a commit.
type commitBlindDB struct{ *sqlx.DB }

func (db commitBlindDB) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if strings.Contains(query, " EXISTS (SELECT 1 FROM nines_jobs WHERE id=") {
		return nil, errors.New("too many connections")
	}
	return db.DB.QueryContext(ctx, query, args...)
}

func TestJobIsAnnouncedAfterACommitThatCannotBeObserved(t *testing.T) {
	t.Parallel()
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		w, db := &fakeCluster{}, b.db()
		wakeups := countWakeups(w)
		r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.Cluster = commitBlindDB{db}, w.join("web") })
		b.run(r)
		time.Sleep(1500 * time.Millisecond)
		tx := db.MustBegin()
		_, err := r.EnqueueTx(t.Context(), tx.Tx, note{}, nil)
		require.NoError(t, err)
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, tx.Commit())
		wakeups.Store(0)
		time.Sleep(20 * time.Millisecond)
		require.Positive(t, wakeups.Load())
	})
}

func TestStoppingRunnerWakesTheOthers(t *testing.T) {
	t.Parallel()
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		w := &fakeCluster{}
		wakeups := countWakeups(w)
		r := b.runner(func(cfg *jobs.Config) { cfg.Cluster = w.join("web") })
		b.run(r)
		time.Sleep(1500 * time.Millisecond)
		wakeups.Store(0)
		shutdown(t, r)
		require.Positive(t, wakeups.Load(), "its last jobs may not have been announced")
	})
}
