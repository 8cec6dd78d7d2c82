package outbox_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/stretch"
	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/hubtest"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// firstSchema applies the first migration as another tool would.
func firstSchema(t *testing.T, driver, dsn string) *sqlx.DB {
	db := sqlx.MustOpen(driver, dsn)
	t.Cleanup(func() { db.Close() })
	d, err := dialect.Of(driver)
	require.NoError(t, err)
	script, err := fs.ReadFile(outbox.Migrations(), string(d)+"/0001_outbox.sql")
	require.NoError(t, err)
	for statement := range strings.SplitSeq(strings.TrimSuffix(string(script), ";\n"), ";\n") {
		db.MustExec(statement)
	}
	return db
}

// withoutDDL returns a data source whose user can only read and write the outbox's rows.
func withoutDDL(t *testing.T, db *sqlx.DB, dsn string) string {
	user := "u" + strings.ToLower(rand.Text())
	grant := `GRANT SELECT, INSERT, UPDATE, DELETE ON nines_outbox TO ` + user
	if db.DriverName() == "postgres" {
		db.MustExec(`CREATE ROLE ` + user + ` LOGIN;` + grant)
		return dsn + " user=" + user
	}
	c, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	c.User = "admin"
	admin := sqlx.MustOpen("mysql", c.FormatDSN())
	defer admin.Close()
	admin.MustExec(`CREATE USER ` + user + ` IDENTIFIED BY '` + c.Passwd + `'`)
	admin.MustExec(grant)
	c.User = user
	return c.FormatDSN()
}

func TestWorksWithTheFirstMigrationAlone(t *testing.T) {
	t.Parallel()
	for name, create := range lab.Dialects() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver, dsn := create(t)
			owner := firstSchema(t, driver, dsn)
			if driver == "sqlite" { // It has no users, so the second migration gets an obstacle.
				owner.MustExec(`CREATE VIEW nines_outbox_pending AS SELECT 1`)
			} else {
				dsn = withoutDDL(t, owner, dsn)
			}
			db := sqlx.MustOpen(driver, dsn)
			defer db.Close()
			for name, test := range map[string]func(*testing.T, *sqlx.DB){
				"restart": testRestart, "blocked topic": testBlockedTopic,
			} {
				t.Run(name, func(t *testing.T) { test(t, db) })
				db.MustExec(`DELETE FROM nines_outbox`)
			}
		})
	}
}

// A nearDeadline is a context that always has two seconds left.
type nearDeadline struct{ context.Context }

func (nearDeadline) Deadline() (time.Time, bool) { return time.Now().Add(2 * time.Second), true }

// A concurrent index build waits for every older snapshot, such as that of a backup.
func TestOpenDoesNotWaitForABackup(t *testing.T) {
	t.Parallel()
	driver, dsn := lab.Database(t)
	db := firstSchema(t, driver, dsn)
	db.MustExec(`INSERT INTO nines_outbox (topic, message_id, data, created_at, sent_at)
		SELECT 'old', 'old', convert_to(repeat('x', 1500), 'UTF8'), 1, 1 FROM generate_series(1, 1000)`)
	backup := db.MustBeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	defer backup.Rollback()
	backup.MustExec(`SELECT 1`)

	n := &node{Server: hubtest.Start(t, wsfanout.Config{}), t: t, db: db}
	require.NoError(t, db.Ping()) // Open need not dial within its deadline.
	var limit context.Context = nearDeadline{timing.Context(t)}
	if timing.Long() {
		var cancel context.CancelFunc
		limit, cancel = context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
	}
	ctx, cancel := context.WithCancel(limit)
	defer cancel()
	var err error
	n.Outbox, err = outbox.Open(ctx, outbox.Config{DB: db, Hub: n.Hub, Logger: quiet})
	require.NoError(t, err)
	cancel()
	stretch.Timeouts(n.Outbox)
	l := n.run().listen("room")
	n.commit("room", "a")
	receives(t, l, "a")

	require.NoError(t, backup.Commit())
	timing.Eventually(t, func() bool {
		var valid bool
		_ = db.Get(&valid, `SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('nines_outbox_pending')`)
		return valid
	})
}
