package dbrouter_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
)

// A database in memory ends with its connection, so that is kept whatever the bounds say.
func TestDatabaseInMemoryLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, idle := range []int{0, -1} {
			r := open(t, dbrouter.Config{DriverName: "sqlite", DataSource: ":memory:", MaxIdleConns: idle})
			_, err := r.Master().ExecContext(t.Context(), "CREATE TABLE a (v int)")
			require.NoError(t, err)
			time.Sleep(2 * time.Hour)
			require.NoError(t, r.Replica().GetContext(t.Context(), new(int), "SELECT count(*) FROM a"))
		}
	})
}

// SQLite ends the path of a URI at a #, and would open another file without a word.
func TestNumberSignInAFileName(t *testing.T) {
	dir := t.TempDir()
	for dsn, file := range map[string]string{"file:" + dir + "/a#1.db": "/a#1.db", "file:" + dir + "/b%231.db": "/b#1.db", dir + "/c#1.db": "/c#1.db"} {
		open(t, dbrouter.Config{DriverName: "sqlite", DataSource: dsn})
		require.FileExists(t, dir+file)
	}
}
