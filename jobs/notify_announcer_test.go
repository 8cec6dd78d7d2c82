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
	if strings.Contains(query, " AS taken FROM nines_jobs") {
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

// This node's claim skips a job that is locked, which imitates the claim of another node.
func TestJobThatAnotherNodeHasTakenIsNotAnnounced(t *testing.T) {
	t.Parallel()
	inBubble(func(t *testing.T, b *testbed) {
		w := &fakeCluster{}
		wakeups := countWakeups(w)
		r := b.runner(func(cfg *jobs.Config) { cfg.Cluster, cfg.Poll = w.join("web"), time.Hour })
		addNote(t, r, succeed, nil)
		b.run(r)
		time.Sleep(1200 * time.Millisecond)

		for want, end := range []func(*sqlx.Tx) error{(*sqlx.Tx).Commit, (*sqlx.Tx).Rollback} {
			wakeups.Store(0)
			b.putInTx(r, note{}, nil, 0)
			rival := b.hold(`UPDATE nines_jobs SET state=3`)
			time.Sleep(30 * time.Millisecond)
			require.NoError(t, end(rival))
			time.Sleep(20 * time.Millisecond)
			require.EqualValues(t, want, wakeups.Load())
		}
	})(t, newTestbed(t, "postgres"))
}

// searchCountingDB counts the claims and the promoter's queries on PostgreSQL.
type searchCountingDB struct {
	*sqlx.DB
	searches atomic.Int64
}

func (db *searchCountingDB) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if strings.Contains(query, "attempt=attempt+1") || strings.Contains(query, "min(after_id)") {
		db.searches.Add(1)
	}
	return db.DB.QueryContext(ctx, query, args...)
}

func TestWakeupsEndWithTheClaim(t *testing.T) {
	t.Parallel()
	inBubble(func(t *testing.T, b *testbed) {
		db := &searchCountingDB{DB: b.db()}
		r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.Poll = db, time.Hour })
		addNote(t, r, func(ctx context.Context, _ *jobs.Job[note]) error { return awaitCancel(ctx) }, nil)
		b.run(r)
		time.Sleep(1200 * time.Millisecond)

		for i, commitAfter := range []time.Duration{0, 10 * time.Millisecond, 100 * time.Millisecond} {
			db.searches.Store(0)
			b.putInTx(r, note{}, nil, commitAfter)
			time.Sleep(200 * time.Millisecond)
			require.Len(t, r.Stats().Running, i+1)
			require.EqualValues(t, i+1, db.searches.Load())
		}

		// The last job of a burst has no wake-ups of its own, and this one also needs the promoter.
		for range 6 {
			b.putInTx(r, note{}, nil, 0)
		}
		b.putInTx(r, note{}, &jobs.EnqueueOptions{OrderKey: "k"}, 100*time.Millisecond)
		time.Sleep(60 * time.Millisecond)
		require.Len(t, r.Stats().Running, 10)
	})(t, newTestbed(t, "postgres"))
}
