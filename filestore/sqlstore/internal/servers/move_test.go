package servers

import (
	"fmt"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/internal/expiring/expiringtest"
	"github.com/nines-go/nines/internal/lab"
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
