package servers

import (
	"context"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/filestore/sqlstore"
	"github.com/nines-go/nines/internal/bubble"
	"github.com/nines-go/nines/internal/expiring/expiringtest"
	"github.com/nines-go/nines/internal/timing"
)

// patientSQLite waits ten minutes for a lock, and begins transactions without one.
func patientSQLite(t *testing.T, journal string) *nines.DB {
	return expiringtest.Open(t, "sqlite", filepath.Join(t.TempDir(), "db")+
		"?_pragma=busy_timeout(600000)&_pragma=synchronous(off)&_pragma=journal_mode("+journal+")")
}

// A write that waits keeps its connection. With a rollback journal, it also locks out new readers.
func TestDownloadInsideATransactionOfSQLite(t *testing.T) {
	t.Parallel()
	for journal, statement := range map[string]string{
		"wal": `CREATE TABLE orders (n)`, "delete": `SELECT COUNT(*) FROM nines_files`,
	} {
		t.Run(journal, func(t *testing.T) {
			t.Parallel()
			db := patientSQLite(t, journal)
			db.SetMaxOpenConns(2)
			s := open(t, db)
			write(t, s, "k", random(chunk+1))
			tx, err := db.Begin()
			require.NoError(t, err)
			defer tx.Rollback()
			_, err = tx.Exec(statement)
			require.NoError(t, err)
			r, _, err := s.Get(timing.Context(t), "k", nil)
			require.NoError(t, err)
			defer r.Close()
			time.Sleep(1200 * time.Millisecond) // The store begins to write a pin.
			_, err = io.ReadAll(r)
			require.NoError(t, err)
			require.Equal(t, 1, expiringtest.Count(t, db, `pragma_busy_timeout WHERE timeout=600000`))
		})
	}
}

// Writes hang during a backup that locks all tables, or while a synchronous replica is missing.
func TestDownloadsLeaveThePoolFreeWhileWritesHang(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		var hanging atomic.Int64
		write(t, open(t, db), "k", random(chunk+1))
		s := openWith(t, sqlstore.Config{DB: observed{db, func(ctx context.Context, query string) {
			if !strings.HasPrefix(query, "SELECT") {
				hanging.Add(1)
				<-ctx.Done()
			}
		}}})
		for range 20 {
			r, _, err := s.Get(t.Context(), "k", nil)
			require.NoError(t, err)
			defer r.Close()
		}
		time.Sleep(time.Minute)
		require.EqualValues(t, 2, hanging.Load())
	})
}

// SQLite refuses the first write of a transaction if another connection has written since it read.
func TestDownloadLeavesADeferredTransactionAbleToWrite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db := patientSQLite(t, "wal")
		s := open(t, db)
		write(t, s, "k", random(chunk+1))
		requireContent(t, s, "k", random(chunk+1))
		tx, err := db.Begin()
		require.NoError(t, err)
		defer tx.Rollback()
		require.NoError(t, tx.QueryRow(`SELECT COUNT(*) FROM nines_files`).Scan(new(int)))
		time.Sleep(2 * time.Second)
		requireContent(t, s, "k", random(chunk+1))
		_, err = tx.Exec(`CREATE TABLE orders (n)`)
		require.NoError(t, err)
	})
}

func TestStoreKeepsWhatItReadsWithoutAnyRecord(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := open(t, db)
		writeHuge(t, s, db, "k")
		expiringtest.Exec(t, db, `CREATE TRIGGER no_room BEFORE INSERT ON nines_file_versions
			BEGIN SELECT RAISE(ABORT,'full'); END`)
		r, _, err := s.Get(t.Context(), "k", nil)
		require.NoError(t, err)
		require.NoError(t, s.Delete(t.Context(), "k"))
		require.Equal(t, 70, chunksAMinuteLater(t, db))
		require.NoError(t, r.Close())
		require.Zero(t, chunksAMinuteLater(t, db))
	})
}
