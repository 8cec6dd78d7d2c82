package failover

import (
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"testing/fstest"

	"github.com/go-sql-driver/mysql"
	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/kv"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/migrate"
	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// runFromGuide runs the guide's command line for a program on a database, in dir.
func runFromGuide(t *testing.T, dir, program string, db dbrouter.Config) {
	lab.Need(t, program, errorOf(exec.LookPath(program)))
	line := regexp.MustCompile("(?m)^" + program + " .*").Find(must(os.ReadFile("../../docs/operations.md")))
	require.NotEmpty(t, line, program)
	name := db.DataSource
	if db.DriverName == "mysql" {
		c := must(mysql.ParseDSN(db.DataSource))
		host, port, _ := net.SplitHostPort(c.Addr)
		login := fmt.Appendf(nil, "[client]\nhost=%s\nport=%s\nuser=%s\npassword=%s\n", host, port, c.User, c.Passwd)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "login.cnf"), login, 0o600))
		name = c.DBName
	}
	cmd := exec.Command("sh", "-c", string(line))
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "DB="+name, "NEW_DB="+name)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s: %s", line, out)
}

// firstMigration returns the schema with which a package was first released.
func firstMigration(all fs.FS) fs.FS {
	first := fstest.MapFS{}
	for _, name := range must(fs.Glob(all, "*/0001_*")) {
		first[name] = &fstest.MapFile{Data: must(fs.ReadFile(all, name))}
	}
	return first
}

func TestBackupsRestoreAsTheGuideSays(t *testing.T) {
	lab.NeedAllEngines(t)
	for _, server := range []struct {
		create        func(testing.TB) (driver, dsn string)
		dump, restore string
	}{{lab.Database, "pg_dump", "pg_restore"}, {lab.MySQL, "mysqldump", "mysql"}} {
		t.Run(server.dump, func(t *testing.T) {
			t.Parallel()
			create := func(t *testing.T) (cfg dbrouter.Config) {
				cfg.DriverName, cfg.DataSource = server.create(t)
				return cfg
			}
			original, backups := create(t), map[string]string{}
			db := sqlx.MustOpen(original.DriverName, original.DataSource)
			defer db.Close()
			values := must(kv.Open(t.Context(), kv.Config{DB: db}))
			key := must(values.Secret(t.Context(), "cluster", 32))
			backUp := func(when string) {
				backups[when] = t.TempDir()
				require.NoError(t, values.Set(t.Context(), "when", []byte(when), 0))
				runFromGuide(t, backups[when], server.dump, original)
			}
			require.NoError(t, migrate.Apply(t.Context(), db, "jobs", firstMigration(jobs.Migrations())))
			require.NoError(t, migrate.Apply(t.Context(), db, "outbox", firstMigration(outbox.Migrations())))
			backUp("before an upgrade")
			t.Run("original", func(t *testing.T) {
				startPair(t, original, "").awaitParts(t)
				backUp("under running nodes")
			})
			for when, dir := range backups {
				t.Run(when, func(t *testing.T) {
					restored := create(t)
					runFromGuide(t, dir, server.restore, restored)
					p := startPair(t, restored, "")
					t.Log(p.awaitParts(t))
					require.Equal(t, when, must(p.b.cachedValue(timing.Context(t), "when")))
					require.Equal(t, key, must(p.a.Values().Secret(timing.Context(t), "cluster", 32)))
				})
			}
		})
	}
}
