package servers

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/sqlstore"
	"github.com/nines-go/nines/internal/expiring/expiringtest"
)

// These tests imitate the rows of release 0.1.3. Package internal/upgrade runs the release itself.

const (
	inAnHour    = `(unixepoch()+3600)*1000000`
	quarantines = `nines_file_versions WHERE name=CAST('!quarantine' AS blob)`
	oldCanaries = `nines_file_versions WHERE expires_us=0`
)

func insertMarker(t *testing.T, db *nines.DB, version, name, expiry string) {
	expiringtest.Exec(t, db, fmt.Sprintf(`INSERT INTO nines_file_versions VALUES (x'%x',x'%x',%s)`, version, name, expiry))
}

func deleteMarkers(t *testing.T, db *nines.DB, prefix string) {
	expiringtest.Exec(t, db, `DELETE FROM nines_file_versions WHERE CAST(version AS text) LIKE '`+prefix+`%'`)
}

func openUpgraded(t *testing.T, db *nines.DB) *filestore.Store {
	require.NoError(t, open(t, db).Close())
	deleteMarkers(t, db, "!")
	insertMarker(t, db, "!canaryA", "!canary", "0")
	return open(t, db)
}

func TestAppendsAfterAnUpgradeKeepWhatTheOldReleaseKept(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		const allowed = 32 // copies of two chunks
		s := openUpgraded(t, db)
		content := random(chunk + 1)
		first := write(t, s, "k", content).Version
		r := get(t, s, nil)

		copiesAfter := func(appends int, wait time.Duration) int {
			for range appends {
				extend(t, s, "more")
			}
			time.Sleep(wait)
			return countChunks(t, db)/2 - 1
		}
		require.Equal(t, allowed+2, copiesAfter(allowed+2, 2900*time.Millisecond), "a record may be on its way")

		ofFirst := fmt.Sprintf(`nines_file_chunks WHERE version=x'%x'`, first)
		insertMarker(t, db, first+"PINNED", "k", inAnHour)
		require.Equal(t, allowed, copiesAfter(0, time.Second))
		require.Equal(t, 2, expiringtest.Count(t, db, ofFirst))
		deleteMarkers(t, db, first+"PINNED")

		insertMarker(t, db, "!holdA", "!hold", inAnHour+"-600000000")
		require.Equal(t, allowed+1, copiesAfter(1, time.Minute))

		deleteMarkers(t, db, "!holdA")
		insertMarker(t, db, "!holdB", "!hold", inAnHour+"+60000000")
		require.Equal(t, allowed, copiesAfter(0, time.Minute), "a later hold is for later versions")
		require.Zero(t, expiringtest.Count(t, db, ofFirst))
		requireRest(t, r, content)

		deleteMarkers(t, db, "!appends")
		require.Equal(t, allowed, copiesAfter(1, time.Minute), "after the sweep of an old node")

		insertMarker(t, db, "!quarantineA", "!quarantine", inAnHour)
		require.Equal(t, allowed+1, copiesAfter(1, time.Minute), "the old canary proves nothing yet")
		deleteMarkers(t, db, "!quarantineA")

		extend(t, s, "more")
		openWith(t, sqlstore.Config{DB: db, KeepUnused: true})
		require.Equal(t, allowed+3, copiesAfter(1, time.Minute))
	})
}

func TestFailoverAfterAnUpgradeLeavesTheFileWhole(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := openUpgraded(t, db)
		content := random(chunk + 1)
		write(t, s, "k", content)

		failOver := stopReplication(t, db)
		for range 33 {
			extend(t, s, "lost")
		}
		failOver()

		time.Sleep(time.Minute)
		requireContent(t, s, "k", content)
	})
}

func TestOldReleaseIsSuspendedUntilClose(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := openUpgraded(t, db)
		for range 4 {
			deleteMarkers(t, db, "!appends") // An old node sweeps.
			pass(t, db, 40*time.Minute)
			require.Equal(t, 1, expiringtest.Count(t, db, quarantines))
		}

		require.NoError(t, s.Close())
		require.Zero(t, expiringtest.Count(t, db, quarantines))
		require.Equal(t, 1, expiringtest.Count(t, db, oldCanaries))
	})
}

func TestUpgradeEndsAnHourAfterTheLastOldNode(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		s := openUpgraded(t, db)
		pass(t, db, 65*time.Minute)
		require.Zero(t, expiringtest.Count(t, db, quarantines))
		require.Zero(t, expiringtest.Count(t, db, oldCanaries))

		write(t, s, "k", random(chunk+1))
		extend(t, s, "more")
		require.Equal(t, 2, countChunks(t, db))
	})
}
