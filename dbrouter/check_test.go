package dbrouter_test

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
)

// Readiness relies on the cause to tell a stopped server from a broken network.
func TestCheckWrapsARefusedConnection(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr := ln.Addr().String()
	ln.Close()
	url := "postgres://app:hunter2@" + addr + "/app?sslmode=disable"
	for driver, dsn := range map[string]string{"postgres": url, "pgx": url, "mysql": "app:hunter2@tcp(" + addr + ")/app"} {
		r, err := dbrouter.Open(t.Context(), dbrouter.Config{DriverName: driver, DataSource: dsn, OpenWithoutMaster: true, Logger: quiet()})
		require.NoError(t, err, driver)
		err = r.Check(t.Context())
		r.Close()
		var dial *net.OpError
		require.ErrorAs(t, err, &dial, driver)
		require.ErrorIs(t, dial, syscall.ECONNREFUSED, driver)
		require.NotContains(t, err.Error(), "hunter2")
	}
}
