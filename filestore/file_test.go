package filestore_test

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/memstore"
)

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
	var reported int64
	tail, err := tailOfReplaced(t, filestore.Observe(memstore.Open(), func(op filestore.Operation) {
		if op.Name == "get" {
			reported += op.Bytes
		}
	}))
	require.NoError(t, err)
	require.Equal(t, "56789", tail)
	require.EqualValues(t, 5, reported)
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
	wrap := func(d filestore.Driver) filestore.Driver { return headerless{d} }
	_, err := tailOfReplaced(t, filestore.Wrap(memstore.Open(), wrap))
	require.ErrorIs(t, err, filestore.ErrPrecondition)
}

// buffering reads ahead. Its readers can seek only from the start, and only if resets is true.
type buffering struct {
	filestore.Driver
	resets bool
}

func (d buffering) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, opts)
	if err != nil {
		return nil, o, err
	}
	return bufferedReader{r.(io.ReadSeekCloser), bufio.NewReader(r), d.resets}, o, nil
}

type bufferedReader struct {
	io.ReadSeekCloser
	buffer *bufio.Reader
	resets bool
}

func (r bufferedReader) Read(b []byte) (int, error) { return r.buffer.Read(b) }

func (r bufferedReader) Seek(offset int64, whence int) (int64, error) {
	if r.resets {
		r.buffer.Reset(r.ReadSeekCloser)
	}
	return r.ReadSeekCloser.Seek(offset, whence)
}

func TestSeekBehindABuffer(t *testing.T) {
	dir, err := dirstore.Open(t.Context(), dirstore.Config{Dir: t.TempDir()})
	require.NoError(t, err)
	defer dir.Close()
	_, err = dir.WriteFile(t.Context(), "k", []byte("0123456789"+strings.Repeat("-", 9999)), nil)
	require.NoError(t, err)

	for _, observed := range []bool{false, true} {
		s := filestore.Wrap(dir, func(d filestore.Driver) filestore.Driver { return buffering{d, !observed} })
		if observed {
			s = filestore.Observe(s, func(filestore.Operation) {})
		}
		f, err := s.Open(t.Context(), "k")
		require.NoError(t, err)

		for offset, want := range []string{"012", "123"} {
			_, err = f.Seek(int64(offset), io.SeekStart)
			require.NoError(t, err)
			got, err := io.ReadAll(io.LimitReader(f, 3))
			require.NoError(t, err)
			require.Equal(t, want, string(got))
		}
		require.NoError(t, f.Close())
	}
}
