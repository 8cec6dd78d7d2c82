package servers

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/filestore/sqlstore"
	"github.com/nines-go/nines/internal/expiring/expiringtest"
)

func chunksAMinuteLater(t *testing.T, db *nines.DB) int {
	time.Sleep(time.Minute)
	return expiringtest.Count(t, db, `nines_file_chunks`)
}

func TestAppendsTakeRoomInProportion(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s, content := open(t, db), random(13*chunk)
		write(t, s, "k", nil)
		for i := range 13 {
			_, err := s.Append(t.Context(), "k", bytes.NewReader(content[i*chunk:][:chunk]), nil)
			require.NoError(t, err)
		}
		require.LessOrEqual(t, chunksAMinuteLater(t, db), 13+64, "the file and 32 MiB")
		requireContent(t, s, "k", content)
	})
}

// The reader's statements stall from the moment that Get has returned.
func TestStalledReaderKeepsItsVersion(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		var stalled atomic.Bool
		s := open(t, db)
		writeHuge(t, s, db, "k")
		r, _, err := openWith(t, sqlstore.Config{DB: observed{db, func(ctx context.Context, _ string) {
			for stalled.Load() && ctx.Err() == nil {
				time.Sleep(time.Second)
			}
		}}}).Get(t.Context(), "k", nil)
		require.NoError(t, err)
		defer r.Close()
		stalled.Store(true)
		require.NoError(t, s.Delete(t.Context(), "k"))
		require.Equal(t, 70, chunksAMinuteLater(t, db))
		stalled.Store(false)
		require.Equal(t, 70, chunksAMinuteLater(t, db))
		_, err = io.ReadAll(r)
		require.NoError(t, err)
		require.Zero(t, chunksAMinuteLater(t, db))
	})
}

func TestShortDownloadsShareTwoWrites(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		var writes atomic.Int64
		content := random(chunk + 1)
		write(t, open(t, db), "k", content)
		s := openWith(t, sqlstore.Config{DB: observed{db, func(_ context.Context, query string) {
			if !strings.HasPrefix(query, "SELECT") {
				writes.Add(1)
			}
		}}})
		for range 10 {
			requireContent(t, s, "k", content)
		}
		require.NoError(t, s.Close())
		require.EqualValues(t, 2, writes.Load())
		require.Zero(t, expiringtest.Count(t, db, `nines_file_versions WHERE expires_us>0`), "after Close")
	})
}

func TestDownloadsGoOnWhileWritesHang(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		content := random(chunk + 1)
		write(t, open(t, db), "k", content)
		s := openWith(t, sqlstore.Config{DB: observed{db, func(ctx context.Context, query string) {
			if !strings.HasPrefix(query, "SELECT") {
				<-ctx.Done()
			}
		}}})
		began := time.Now()
		for range 10 {
			requireContent(t, s, "k", content)
		}
		require.Equal(t, 250*time.Millisecond, time.Since(began))
	})
}

func TestLaterHoldsDoNotKeepAVersion(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := open(t, db)
		write(t, s, "other", random(chunk+1))
		writeHuge(t, s, db, "k")
		reader := open(t, db)
		r, _, err := reader.Get(t.Context(), "other", nil)
		require.NoError(t, err)
		defer r.Close()
		require.NoError(t, reader.Close()) // The hold stays, because its download is still open.
		require.NoError(t, s.Delete(t.Context(), "k"))
		require.Equal(t, 72, chunksAMinuteLater(t, db))
		expiringtest.Exec(t, db, `UPDATE nines_file_versions SET expires_us=expires_us+600000000 WHERE expires_us>0`)
		require.Equal(t, 2, chunksAMinuteLater(t, db))
	})
}

// The test imitates the sweep of release 0.1.2. Package upgrade runs the real one.
func TestOldVersionsStayUntilAnHourAfterAnOldRelease(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := open(t, db)
		writeHuge(t, s, db, "k")
		require.NoError(t, s.Delete(t.Context(), "k"))
		for range 2 {
			expiringtest.Exec(t, db, `DELETE FROM nines_file_versions WHERE expires_us<=1`)
			require.Equal(t, 70, chunksAMinuteLater(t, db))
			expiringtest.Exec(t, db, `UPDATE nines_file_versions SET expires_us=1 WHERE expires_us>0`)
		}
		require.Zero(t, chunksAMinuteLater(t, db))
	})
}

func TestKeepUnused(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		other, s := open(t, db), openWith(t, sqlstore.Config{DB: db, KeepUnused: true})
		writeHuge(t, s, db, "a")
		writeHuge(t, s, db, "b")
		r, _, err := s.Get(t.Context(), "a", nil)
		require.NoError(t, err)
		defer r.Close()
		time.Sleep(20 * time.Second)
		require.Equal(t, 2, expiringtest.Count(t, db, `nines_file_versions`), "no canary, hold or pin")
		require.NoError(t, other.Delete(t.Context(), "a"))
		require.NoError(t, s.Delete(t.Context(), "b"))
		require.Equal(t, 140, chunksAMinuteLater(t, db))
	})
}

// The triggers store the pin but report an error, as a lost reply does, and then refuse to delete.
func TestPinOutlivesItsHoldButNotItsDownloadInSpiteOfErrors(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := open(t, db)
		writeHuge(t, s, db, "read")
		writeHuge(t, s, db, "other")
		expiringtest.Exec(t, db, `CREATE TRIGGER lost AFTER INSERT ON nines_file_versions
			WHEN length(new.version)=32 BEGIN SELECT RAISE(FAIL,'lost reply'); END`)
		r, _, err := open(t, db).Get(t.Context(), "read", nil)
		require.NoError(t, err)
		require.NoError(t, s.Delete(t.Context(), "read"))
		require.NoError(t, s.Delete(t.Context(), "other"))
		require.Equal(t, 70, chunksAMinuteLater(t, db))
		expiringtest.Exec(t, db, `CREATE TRIGGER outage BEFORE DELETE ON nines_file_versions
			BEGIN SELECT RAISE(ABORT,'outage'); END`)
		require.NoError(t, r.Close())
		time.Sleep(time.Second)
		expiringtest.Exec(t, db, `DROP TRIGGER outage`)
		require.Zero(t, chunksAMinuteLater(t, db))
	})
}
