package lab

import (
	"path/filepath"
	"strings"
	"testing"

	_ "modernc.org/sqlite" // the driver "sqlite"
)

// SQLite returns a new database file in WAL mode, with a busy timeout of a minute. Transactions take
// the write lock at BEGIN.
func SQLite(t testing.TB) (driver, dsn string) {
	t.Helper()
	// The path contains the test's name.
	file := strings.NewReplacer("%", "%25", "#", "%23").Replace(filepath.Join(t.TempDir(), "test.db"))
	return "sqlite", "file:" + file + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)&_txlock=immediate"
}
