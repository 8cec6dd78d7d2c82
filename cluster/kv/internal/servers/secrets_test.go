package servers_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/kv"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
)

func TestLostSecretIsStoredAgainOrReported(t *testing.T) {
	t.Parallel()
	ctx, db := timing.Context(t), sqlx.MustOpen(lab.Database(t))
	t.Cleanup(func() { db.Close() })
	s, err := kv.Open(ctx, kv.Config{DB: db, SweepInterval: 10 * time.Millisecond})
	require.NoError(t, err)
	secret := func(s *kv.Store, name string) []byte {
		value, err := s.Namespace("app").Secret(ctx, name, 32)
		require.NoError(t, err)
		return value
	}
	restored, replaced := secret(s, "restored"), secret(s, "replaced")
	db.MustExec(`DELETE FROM nines_kv`)
	require.NotEqual(t, replaced, secret(open(t, db), "replaced"))

	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	timing.Eventually(t, func() bool { return strings.Contains(fmt.Sprint(s.Check(ctx)), `secret "replaced"`) }, "Check warns")
	require.Equal(t, restored, secret(open(t, db), "restored"))
}
