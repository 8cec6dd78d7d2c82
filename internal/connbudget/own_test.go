package connbudget_test

import (
	"context"
	"database/sql"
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

type pairablePool struct {
	*sql.DB
	connbudget.Pairing
}

func TestBackgroundPoolKeepsAConnectionForTheElectorInAPeak(t *testing.T) {
	var peak atomic.Bool
	connbudget.SetCrowded(t, peak.Load)

	// The pool has eight connections, of which the lane reserves two. Other work keeps at least two.
	for others, want := range map[int]int{2: 3, 3: 3, 4: 2} {
		synctest.Test(t, func(t *testing.T) {
			pool, _ := plainPool(t, 8)
			db := &pairablePool{DB: pool}
			connbudget.Pair(&pairablePool{}, db)

			links, elector, runner := join(t, db), join(t, db), join(t, db)
			links.KeepOwn()
			runner.SetUrgent(true)
			keptAfterARound := func() int {
				for _, s := range []*connbudget.Share{links, runner, elector} {
					require.NoError(t, s.Do(t.Context(), func(*connbudget.Conn) error { return nil }))
					synctest.Wait()
				}
				return pool.Stats().InUse
			}

			keptAfterARound()
			for range others {
				release, err := connbudget.Reserve(db)
				require.NoError(t, err)
				defer release()
			}

			peak.Store(true)
			require.Equal(t, want, keptAfterARound(), "%d other reservations", others)
			peak.Store(false)
			require.Equal(t, 2, keptAfterARound())
		})
	}
}
