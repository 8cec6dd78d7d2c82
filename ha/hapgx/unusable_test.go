package hapgx_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/ha/hapgx"
)

func TestPoolWithoutAUsableConfigIsRefused(t *testing.T) {
	// The oldest supported pgx lacks New2. This imitates its pools, whose ConnConfig is empty.
	cfg := must(pgxpool.ParseConfig("host=127.0.0.1 port=1"))
	cfg.ConnConfig = new(pgx.ConnConfig)
	fromNew2 := must(pgxpool.NewWithConfig(t.Context(), cfg))
	defer fromNew2.Close()

	for _, pool := range []*pgxpool.Pool{fromNew2, new(pgxpool.Pool)} {
		_, err := hapgx.Open(t.Context(), pool, "test", nil)
		require.ErrorContains(t, err, "New2")
		require.ErrorContains(t, err, "ha.Open")
	}
}
