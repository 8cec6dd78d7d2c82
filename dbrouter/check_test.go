package dbrouter_test

import (
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
)

// Readiness relies on the cause to tell a stopped server from a broken network.
func TestCheckWrapsARefusedConnection(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr := ln.Addr().String()
	ln.Close()
	url := "postgres://app:hunter2@" + addr + "/app?sslmode=disable"
	for driver, dsn := range map[string]string{"postgres": url, "pgx": url, "mysql": "app:hunter2@tcp(" + addr + ")/app"} {
		r, err := dbrouter.Open(t.Context(), stretched(dbrouter.Config{DriverName: driver, DataSource: dsn, OpenWithoutMaster: true, Logger: quiet()}))
		require.NoError(t, err, driver)
		err = r.Check(t.Context())
		r.Close()
		var dial *net.OpError
		require.ErrorAs(t, err, &dial, driver)
		require.ErrorIs(t, dial, syscall.ECONNREFUSED, driver)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

// An unready node gets no call whose login would clear the error.
func TestCheckRecoversWhenLoginsReturnSlower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dbroutertest.New(0)
		cfg := c.Config()
		cfg.MaxIdleConns, cfg.MasterWait = -1, -1
		r := openWithTimeouts(t, cfg)
		time.Sleep(2 * time.Second) // The probes have their connection.
		c.Server(0).SlowDials(time.Hour)
		_, err := r.Master().ExecContext(t.Context(), "UPDATE a SET v = 1")
		require.Error(t, err)
		require.ErrorContains(t, r.Check(t.Context()), "new connections fail")
		c.Server(0).SlowDials(2 * time.Second)
		time.Sleep(time.Minute)
		require.NoError(t, r.Check(t.Context()))
	})
}
