package lab

import (
	"os"
	"testing"
)

// PgBouncerWith is like PgBouncer with a setting that overrides its own, such as
// "max_client_conn = 4".
func PgBouncerWith(t testing.TB, c *PostgresCluster, setting string) *Bouncer {
	t.Helper()
	b := PgBouncer(t, c)
	b.kill()
	standard := b.argv
	b.argv = func(port int) []string {
		argv := standard(port)
		file := argv[len(argv)-1]
		text, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, append(text, setting+"\n"...), 0o600)
		}
		if err != nil {
			t.Fatalf("lab: %v", err)
		}
		return argv
	}
	if err := b.firstStart(); err != nil {
		t.Fatalf("lab: start PgBouncer: %v", err)
	}
	return b
}
