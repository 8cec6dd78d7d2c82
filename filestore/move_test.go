package filestore_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/unicode/norm"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/memstore"
)

// folding imitates a storage that has several names for one file.
type folding struct {
	filestore.Driver
	fold func(string) string
}

func foldingStore(fold func(string) string) *filestore.Store {
	return filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return folding{d, fold} })
}

func (d folding) Put(ctx context.Context, key string, r io.Reader, o *filestore.PutOptions) (filestore.Object, error) {
	return d.Driver.Put(ctx, d.fold(key), r, o)
}

func (d folding) Get(ctx context.Context, key string, o *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	return d.Driver.Get(ctx, d.fold(key), o)
}

func (d folding) Stat(ctx context.Context, key string) (filestore.Object, error) {
	return d.Driver.Stat(ctx, d.fold(key))
}

func (d folding) Delete(ctx context.Context, key string) error {
	return d.Driver.Delete(ctx, d.fold(key))
}

func TestMoveBetweenSpellingsOfOneName(t *testing.T) {
	for from, fold := range map[string]func(string) string{
		"FILE":   strings.ToLower,
		"ﬁle":    norm.NFKC.String,
		"file. ": func(key string) string { return strings.TrimRight(key, ". ") },
		"FI~1":   strings.NewReplacer("FI~1", "file").Replace,
	} {
		s := foldingStore(fold)
		_, err := s.WriteFile(t.Context(), from, []byte("text"), &filestore.PutOptions{ContentType: "a/b"})
		require.NoError(t, err)
		before := contents(t, s)
		require.NoError(t, s.Move(t.Context(), from, "file"), from)
		require.Equal(t, before, contents(t, s), from)
	}
}

func TestMoveBetweenLinksToOneFile(t *testing.T) {
	for _, alias := range []string{"linked/k", "soft", "hard"} {
		for _, move := range [][2]string{{"real/k", alias}, {alias, "real/k"}} {
			root := t.TempDir()
			s := dir(t, root)
			write(t, s, "real/k")
			require.NoError(t, os.Symlink("real", filepath.Join(root, "linked")))
			require.NoError(t, os.Symlink("real/k", filepath.Join(root, "soft")))
			require.NoError(t, os.Link(filepath.Join(root, "real/k"), filepath.Join(root, "hard")))
			require.NoError(t, s.Move(t.Context(), move[0], move[1]), move)
			require.Equal(t, "real/k", read(t, s, move[1]), move)
			if alias != "linked/k" {
				require.NoFileExists(t, filepath.Join(root, move[0]))
			}
		}
	}
}

// Whichever step fails, the content is under its key or under a key that the error names. After a
// cancellation it is always under its key.
func TestMoveSurvivesAFaultAtEachStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for step := range 20 {
			for _, fault := range []string{"once", "outage", "cancel"} {
				plain := foldingStore(strings.ToLower)
				write(t, plain, "K")
				s, faults := filestoretest.NewFaults(plain)
				ctx, cancel := context.WithCancel(t.Context())
				n := -1
				faults.Before(func(ctx context.Context, _, _ string) error {
					if n++; n == step && fault == "cancel" {
						cancel()
					} else if n == step || n > step && fault == "outage" {
						return errors.New("storage failed")
					}
					return ctx.Err()
				})
				moveErr := s.Move(ctx, "K", "k")
				synctest.Wait()
				cancel()
				keys, err := list(t, plain, "", "")
				require.NoError(t, err)
				require.NotEmpty(t, keys, "%s at step %d", fault, step)
				require.Equal(t, "K", read(t, plain, keys[0]))
				if moveErr == nil || fault == "cancel" {
					require.Equal(t, []string{"k"}, keys)
				} else if !slices.Contains(keys, "k") {
					require.ErrorContains(t, moveErr, keys[0])
				}
			}
		}
	})
}

// idleCopier imitates a storage that confirms copies without making them.
type idleCopier struct{ filestore.Driver }

func (d idleCopier) Copy(ctx context.Context, from, _ string) (filestore.Object, error) {
	return d.Stat(ctx, from)
}

func TestMoveConfirmsTheCopy(t *testing.T) {
	s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return idleCopier{d} })
	write(t, s, "a", "b")
	for _, to := range []string{"b", "new"} {
		err := s.Move(t.Context(), "a", to)
		require.Error(t, err)
		require.NotErrorIs(t, err, fs.ErrNotExist)
		require.Equal(t, "a", read(t, s, "a"))
	}
}

func TestMoveKeepsASourceThatWasReplaced(t *testing.T) {
	plain := memstore.Open()
	write(t, plain, "a")
	s, faults := filestoretest.NewFaults(plain)
	faults.Before(func(ctx context.Context, op, _ string) (err error) {
		if op == "put" {
			_, err = plain.WriteFile(ctx, "a", []byte("newer"), nil)
		}
		return err
	})
	require.ErrorIs(t, s.Move(t.Context(), "a", "b"), filestore.ErrPrecondition)
	require.Equal(t, "newer", read(t, s, "a"))
}

// repeating imitates a driver whose deletions are repeated because their responses were lost.
type repeating struct{ filestore.Driver }

func (d repeating) Delete(ctx context.Context, key string) error {
	_ = d.Driver.Delete(ctx, key)
	return d.Driver.Delete(ctx, key)
}

func TestRepeatedDeletionsFailNoCall(t *testing.T) {
	s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return repeating{d} })
	write(t, s, "a")
	require.NoError(t, s.Move(t.Context(), "a", "b"))
	require.NoError(t, s.Move(t.Context(), "b", "B"), "with a spare copy")
	require.NoError(t, s.Check(t.Context()))
	keys, err := list(t, s, "", "")
	require.NoError(t, err)
	require.Equal(t, []string{"B"}, keys)
}

// downloads counts the requests for whole objects.
type downloads struct {
	filestore.Driver
	whole *int
}

func (d downloads) Get(ctx context.Context, key string, o *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	if o.Length == 0 {
		*d.whole++
	}
	return d.Driver.Get(ctx, key, o)
}

func TestMoveDownloadsTheObjectOnce(t *testing.T) {
	var whole int
	s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return downloads{d, &whole} })
	write(t, s, "a")
	require.NoError(t, s.Move(t.Context(), "a", "b"))
	require.Equal(t, 1, whole)
}
