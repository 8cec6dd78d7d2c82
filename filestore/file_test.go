package filestore_test

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/memstore"
)

func localStores(t *testing.T) map[string]*filestore.Store {
	dir, err := dirstore.Open(t.Context(), dirstore.Config{Dir: t.TempDir()})
	require.NoError(t, err)
	t.Cleanup(func() { dir.Close() })
	return map[string]*filestore.Store{"directory": dir, "memory": memstore.Open()}
}

// tailOfReplaced opens the digits, replaces them, and reads from offset 5.
func tailOfReplaced(t *testing.T, s *filestore.Store) (string, error) {
	_, err := s.WriteFile(t.Context(), "k", []byte("0123456789"), nil)
	require.NoError(t, err)
	f, err := s.Open(t.Context(), "k")
	require.NoError(t, err)
	defer f.Close()

	_, err = s.WriteFile(t.Context(), "k", []byte("abcdefghij"), nil)
	require.NoError(t, err)

	_, err = f.Seek(5, io.SeekStart)
	require.NoError(t, err)
	tail, err := io.ReadAll(f)
	return string(tail), err
}

func TestObservedFileSeeksInItsVersion(t *testing.T) {
	for name, s := range localStores(t) {
		var reported int64
		tail, err := tailOfReplaced(t, filestore.Observe(s, func(op filestore.Operation) {
			if op.Name == "get" {
				reported += op.Bytes
			}
		}))
		require.NoError(t, err, name)
		require.Equal(t, "56789", tail, name)
		require.EqualValues(t, 5, reported, name)
	}
}

// headerless hides the first two bytes of each object, and returns the driver's own reader.
type headerless struct{ filestore.Driver }

func (d headerless) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, &filestore.GetOptions{Offset: opts.Offset})
	if err == nil {
		o.Size -= 2
		_, err = io.CopyN(io.Discard, r, 2)
	}
	return r, o, err
}

func TestSeekRespectsAWrapperThatSkipsAHeader(t *testing.T) {
	stores := localStores(t)
	wrap := func(d filestore.Driver) filestore.Driver { return headerless{d} }

	tail, err := tailOfReplaced(t, filestore.Wrap(stores["directory"], wrap))
	require.NoError(t, err)
	require.Equal(t, "789", tail)

	_, err = tailOfReplaced(t, filestore.Wrap(stores["memory"], wrap))
	require.ErrorIs(t, err, filestore.ErrPrecondition)
}
