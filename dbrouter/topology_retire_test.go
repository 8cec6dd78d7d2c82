package dbrouter_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
)

// Calls stop waiting for an old master that does not respond. Those that have not begun run on the
// new one.
func TestSilentOldMasterIsAbandoned(t *testing.T) {
	var cfg dbrouter.Config
	fake(t, 1, func(c *dbrouter.Config) { c.QueryTimeout, c.ConfirmCommits = time.Hour, true; cfg = *c }, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		ctx := t.Context()
		begin := func(fn func() error) <-chan error {
			result := make(chan error, 1)
			go func() { result <- fn() }()
			synctest.Wait()
			return result
		}
		c.Server(0).Slow(time.Millisecond)
		sent := begin(func() error { return write(ctx, r) })
		inTx := begin(func() error {
			return r.RunTx(ctx, nil, func(tx *sqlx.Tx) error { _, err := tx.Exec("INSERT INTO a VALUES (1)"); return err })
		})
		c.Server(0).Hang()
		atBegin := begin(func() error {
			tx, err := r.Master().BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			return tx.Commit()
		})
		require.Zero(t, source(r, 0).Pool.Idle)
		dialling := begin(func() error { return write(ctx, r) })

		c.Server(1).Promote()
		cfg.DataSource, cfg.DataSourceReplicas = c.DSN(1), nil
		require.NoError(t, r.Reconfigure(ctx, cfg))
		time.Sleep(2500 * time.Millisecond)
		require.Equal(t, []int{1, 1, 1, 1}, []int{len(sent), len(inTx), len(atBegin), len(dialling)})
		require.ErrorIs(t, <-sent, dbrouter.ErrUnknownOutcome)
		require.NoError(t, errors.Join(<-inTx, <-atBegin, <-dialling))
		require.Equal(t, 2, c.Server(1).Writes())
	})
}

// Calls finish on an old master that responds, even after a delay.
func TestResponsiveOldMasterIsNotAbandoned(t *testing.T) {
	var cfg dbrouter.Config
	fake(t, 1, func(c *dbrouter.Config) { cfg = *c }, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		tx, err := r.Master().BeginTx(t.Context(), nil)
		require.NoError(t, err)
		c.Server(1).Promote()
		cfg.DataSource, cfg.DataSourceReplicas = c.DSN(1), nil
		require.NoError(t, r.Reconfigure(t.Context(), cfg))
		for range 20 {
			c.Server(0).Hang()
			time.Sleep(1500 * time.Millisecond)
			c.Server(0).Resume()
			time.Sleep(time.Second)
		}
		require.NoError(t, tx.Commit())
	})
}
