package connbudget_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/connbudget"
)

func TestUrgentShareKeepsItsConnectionOnlyInAPeak(t *testing.T) {
	var peak atomic.Bool
	connbudget.SetCrowded(t, peak.Load)

	synctest.Test(t, func(t *testing.T) {
		use := func(s *connbudget.Share) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return s.Do(ctx, func(*connbudget.Conn) error { return nil })
		}
		db, _ := plainPool(t, 8)
		links, elector, runner := join(t, db), join(t, db), join(t, db)
		links.KeepOwn()
		runner.SetUrgent(true)
		require.NoError(t, use(links))
		require.NoError(t, use(runner))
		synctest.Wait()
		for db.Stats().InUse < 8 {
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
		}

		require.NoError(t, use(elector))
		require.NoError(t, use(runner))

		peak.Store(true)
		require.ErrorIs(t, use(elector), context.DeadlineExceeded)
		require.NoError(t, use(runner))

		peak.Store(false)
		require.NoError(t, use(elector))
	})
}
