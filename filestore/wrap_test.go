package filestore_test

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/optionstest"
	"github.com/nines-go/nines/filestore/memstore"
)

func TestDriversAcceptNilOptions(t *testing.T) {
	optionstest.AcceptsNil(t, memstore.Open())
	optionstest.AcceptsNil(t, dir(t, t.TempDir()))
}

// withoutHeader hides the first two bytes of each object, and returns the driver's own reader.
type withoutHeader struct{ filestore.Driver }

func (d withoutHeader) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, &filestore.GetOptions{Offset: opts.Offset})
	if err != nil {
		return nil, o, err
	}

	o.Size -= 2
	_, err = io.CopyN(io.Discard, r, 2)
	return r, o, err
}

func TestSeekAfterAWrapperHasReadAHeader(t *testing.T) {
	const content = "0123456789"
	s := dir(t, t.TempDir())
	_, err := s.WriteFile(t.Context(), "k", []byte("v1"+content), nil)
	require.NoError(t, err)

	wrapped := filestore.Wrap(s, func(d filestore.Driver) filestore.Driver { return withoutHeader{d} })
	f, err := wrapped.Open(t.Context(), "k")
	require.NoError(t, err)
	defer f.Close()
	write(t, s, "k") // The open file keeps its version.

	for _, offset := range []int64{6, 0, 2, 8, 1} {
		_, err := f.Seek(offset, io.SeekStart)
		require.NoError(t, err)
		got, err := io.ReadAll(io.LimitReader(f, 2))
		require.NoError(t, err)
		require.Equal(t, content[offset:offset+2], string(got))
	}
}
