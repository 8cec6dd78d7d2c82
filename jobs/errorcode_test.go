package jobs_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
)

func TestErrorThatMentions1062IsNoDuplicate(t *testing.T) {
	t.Parallel()
	b := newTestbed(t, "mariadb")
	r, opts := b.runner(func(*jobs.Config) {}), &jobs.EnqueueOptions{UniqueKey: "k"}
	_, err := r.Enqueue(t.Context(), note{}, opts)
	require.NoError(t, err)
	_, err = r.Enqueue(t.Context(), note{}, opts)
	require.ErrorIs(t, err, jobs.ErrDuplicate)

	b.exec(`ALTER TABLE nines_jobs ADD CONSTRAINT rule_1062 CHECK (queue <> 'closed')`)
	_, err = r.Enqueue(t.Context(), note{}, &jobs.EnqueueOptions{UniqueKey: "other", Queue: "closed"})
	require.ErrorContains(t, err, "rule_1062")
	require.NotErrorIs(t, err, jobs.ErrUnknownOutcome)
}

// PostgreSQL can act on a cancellation after it has committed. The client then gets the same error
// as for these writes, which are canceled while they commit.
func TestCanceledWriteIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	b := newTestbed(t, "postgres")
	r := b.runner(nil)
	b.exec(`CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3600); END';
		CREATE CONSTRAINT TRIGGER hang AFTER INSERT ON nines_jobs INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION hang()`)
	const hanging = ` FROM pg_stat_activity WHERE datname=current_database() AND wait_event='PgSleep'`
	interrupted := func(opts *jobs.EnqueueOptions, byCaller bool) error {
		timing.Eventually(t, func() bool { return b.number(`SELECT count(*)`+hanging) == 0 })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ended := make(chan error, 1)
		go func() { _, err := r.Enqueue(ctx, note{}, opts); ended <- err }()
		timing.Eventually(t, func() bool { return b.number(`SELECT count(*)`+hanging) == 1 })
		if byCaller {
			cancel()
		} else {
			b.exec(`SELECT pg_cancel_backend(pid)` + hanging)
		}
		return <-ended
	}
	for _, opts := range []*jobs.EnqueueOptions{nil, {UniqueKey: "k", Replace: true}} {
		require.ErrorIs(t, interrupted(opts, true), jobs.ErrUnknownOutcome)
	}
	err := interrupted(nil, false)
	require.ErrorContains(t, err, "canceling statement")
	require.NotErrorIs(t, err, jobs.ErrUnknownOutcome, "the server's own limits give this error too")
}
