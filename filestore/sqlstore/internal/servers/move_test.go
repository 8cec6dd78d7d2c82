package servers

import (
	"fmt"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/internal/testrig/expiringtest"
	"github.com/nines-go/nines/internal/testrig/lab"
)

func TestSweepKeepsAMovedFileAndFreesTheOneThatItReplaced(t *testing.T) {
	t.Parallel()
	expiringtest.Each(t, lab.Databases(), func(t *testing.T, db *nines.DB) {
		s, content := open(t, db), random(2*chunk+1)
		write(t, s, "from", content)
		write(t, s, "k", random(chunk+1))
		replaced, err := s.Stat(t.Context(), "k")
		require.NoError(t, err)

		require.ErrorIs(t, s.Move(t.Context(), "missing", "k"), fs.ErrNotExist)
		require.NoError(t, s.Move(t.Context(), "from", "k"))
		require.Equal(t, 5, expiringtest.Count(t, db, `nines_file_chunks`), "the move has copied nothing")
		moved, err := s.Stat(t.Context(), "k")
		require.NoError(t, err)
		require.False(t, moved.Modified.Before(replaced.Modified))
		_, err = s.Stat(t.Context(), "from")
		require.ErrorIs(t, err, fs.ErrNotExist)
		require.NoError(t, s.Close())

		sweepUntil(t, db, versionsOfFiles+` AND expires_us IS NOT NULL`, 1)
		expireLeases(t, db)
		sweepUntil(t, db, versionsOfFiles, 1)
		require.Equal(t, 3, expiringtest.Count(t, db, `nines_file_chunks`))

		s = open(t, db)
		requireContent(t, s, "k", content)
		extend(t, s, "more")
		requireContent(t, s, "k", plus(content, "more"))
	})
}

// A statement of PostgreSQL does not see a version that is created after it has begun, although it
// follows the file's row to that version.
func TestSweepKeepsAFileThatIsReplacedAsItsMoveBegins(t *testing.T) {
	t.Parallel()
	driver, dsn := lab.Database(t)
	db := expiringtest.Open(t, driver, dsn)
	s, content := open(t, db), random(chunk+2)
	write(t, s, "from", random(chunk+1))

	// The trigger imitates a stall of the server's process.
	expiringtest.Exec(t, db, `CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'`)
	expiringtest.Exec(t, db, `CREATE TRIGGER stall BEFORE DELETE ON nines_files EXECUTE FUNCTION stall()`)
	stall, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer stall.Rollback()
	_, err = stall.Exec(`SELECT pg_advisory_xact_lock(1)`)
	require.NoError(t, err)

	moved := make(chan error, 1)
	go func() { moved <- s.Move(t.Context(), "from", "k") }()
	awaitRows(t, db, `pg_stat_activity WHERE datname=current_database() AND wait_event='advisory'`, 1)
	write(t, s, "from", content)
	require.NoError(t, stall.Rollback())
	require.NoError(t, <-moved)

	sweepUntil(t, db, versionsOfFiles+` AND expires_us IS NULL`, 1)
	expireLeases(t, db)
	sweepUntil(t, db, versionsOfFiles, 1)
	requireContent(t, s, "k", content)
}

// InnoDB locks the gap for a missing row, so moves to neighboring names would deadlock.
func TestMoveThatWaitsBlocksNoOtherNewName(t *testing.T) {
	t.Parallel()
	driver, dsn := lab.MySQL(t)
	db := expiringtest.Open(t, driver, dsn)
	s := open(t, db)
	write(t, s, "from", []byte("moved"))
	stall, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer stall.Rollback()
	_, err = stall.Exec(`UPDATE nines_files SET modified_us=1 WHERE name='from'`)
	require.NoError(t, err)

	moved := make(chan error, 1)
	go func() { moved <- s.Move(t.Context(), "from", "to1") }()
	awaitRows(t, db, `information_schema.processlist WHERE db=DATABASE() AND info LIKE 'UPDATE%nines_files%'`, 1)
	expiringtest.Exec(t, db, `SET STATEMENT innodb_lock_wait_timeout=0 FOR
		INSERT INTO nines_files VALUES ('to2','v',0,'',0,'','')`)

	require.NoError(t, stall.Rollback())
	require.NoError(t, <-moved)
	requireContent(t, s, "to1", []byte("moved"))
}

func TestRemovePrefixDeletesSeveralBatches(t *testing.T) {
	t.Parallel()
	expiringtest.Each(t, lab.Databases(), func(t *testing.T, db *nines.DB) {
		s := open(t, db)
		for i := range 201 {
			write(t, s, fmt.Sprint("old/", i), []byte("x"))
		}
		write(t, s, "older", []byte("kept"))

		n, err := s.RemovePrefix(t.Context(), "old")
		require.NoError(t, err)
		require.EqualValues(t, 201, n)
		require.Equal(t, 1, expiringtest.Count(t, db, `nines_files`))
		requireContent(t, s, "older", []byte("kept"))
	})
}

func TestSweepKeepsAFileThatMovesToAFreeName(t *testing.T) {
	onServers(t, func(t *testing.T, db *nines.DB) {
		s := open(t, db)
		content := random(chunk + 1)
		write(t, s, "from", content)
		write(t, s, "small", []byte("x"))
		write(t, s, "gone", content)
		require.NoError(t, s.Delete(t.Context(), "gone"))

		require.NoError(t, s.Move(t.Context(), "from", "k"))
		require.NoError(t, s.Move(t.Context(), "small", "little"))
		require.NoError(t, s.Close())

		sweepUntil(t, db, versionsOfFiles+` AND expires_us IS NOT NULL`, 1)
		expireLeases(t, db)
		sweepUntil(t, db, versionsOfFiles, 1)
		s = open(t, db)
		requireContent(t, s, "k", content)
		requireContent(t, s, "little", []byte("x"))
	})
}
