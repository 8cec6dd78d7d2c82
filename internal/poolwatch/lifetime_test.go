package poolwatch

import (
	"database/sql"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"
)

func onPool(t *testing.T, test func(*testing.T, *sql.DB, *retirer)) {
	synctest.Test(t, func(t *testing.T) {
		pool, err := sql.Open("sqlite", ":memory:")
		require.NoError(t, err)
		defer pool.Close()

		var r retirer
		defer r.stop()
		test(t, pool, &r)
	})
}

func requireLifetime(t *testing.T, want time.Duration, pool *sql.DB) {
	t.Helper()
	got, ok := lifetimeOf(pool)
	require.True(t, ok, "database/sql has changed its fields")
	require.Equal(t, want, got)
}

func TestRetireClosesOnlyOldConnectionsThatAreNotInUse(t *testing.T) {
	onPool(t, func(t *testing.T, pool *sql.DB, r *retirer) {
		held, err := pool.Conn(t.Context())
		require.NoError(t, err)
		require.NoError(t, pool.Ping())
		time.Sleep(time.Minute)

		r.restart(t.Context(), pool)
		for range 600 {
			time.Sleep(100 * time.Millisecond)
			require.NoError(t, pool.Ping())
		}
		closed := pool.Stats().MaxLifetimeClosed
		require.Contains(t, []int64{1, 2}, closed, "the idle one, and at most its first replacement")

		require.NoError(t, held.PingContext(t.Context()))
		require.NoError(t, held.Close())
		require.Equal(t, closed+1, pool.Stats().MaxLifetimeClosed)
	})
}

func TestRetireRestoresTheLifetime(t *testing.T) {
	for _, own := range []time.Duration{0, time.Millisecond, time.Minute, time.Hour} {
		onPool(t, func(t *testing.T, pool *sql.DB, r *retirer) {
			pool.SetConnMaxLifetime(own)
			var other retirer
			for _, r := range []*retirer{r, &other, r} {
				r.restart(t.Context(), pool)
				time.Sleep(3 * time.Second)
			}
			r.stop()
			other.stop()
			requireLifetime(t, own, pool)

			r.restart(t.Context(), pool)
			time.Sleep(retireTime + time.Second)
			requireLifetime(t, own, pool)
		})
	}
}

func TestRetireKeepsALifetimeThatTheProgramSetsMeanwhile(t *testing.T) {
	onPool(t, func(t *testing.T, pool *sql.DB, r *retirer) {
		r.restart(t.Context(), pool)
		time.Sleep(2100 * time.Millisecond)
		pool.SetConnMaxLifetime(time.Minute)

		time.Sleep(time.Minute)
		requireLifetime(t, time.Minute, pool)
	})
}
