package jobs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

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
