package filestore_test

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/memstore"
)

// endingEarly is a driver whose readers return io.EOF after 500 bytes.
type endingEarly struct{ filestore.Driver }

func (d endingEarly) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, opts)
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(r, 500), r}, o, err
}

func TestShortDownloadIsAnError(t *testing.T) {
	ctx := t.Context()
	s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return endingEarly{d} })
	_, err := s.WriteFile(ctx, "k", make([]byte, 1000), nil)
	require.NoError(t, err)

	_, err = s.ReadFile(ctx, "k")
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	require.NotErrorIs(t, err, io.EOF)

	for opts, want := range map[filestore.GetOptions]error{
		{}:                         io.ErrUnexpectedEOF,
		{Offset: 499}:              io.ErrUnexpectedEOF,
		{Length: 501}:              io.ErrUnexpectedEOF,
		{Offset: 500}:              nil,
		{Length: 500}:              nil,
		{Offset: 900, Length: 500}: nil,
		{Offset: 2000}:             nil,
	} {
		r, _, err := s.Get(ctx, "k", &opts)
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, r)
		require.ErrorIs(t, err, want, "%+v", opts)
		require.NoError(t, r.Close())
	}
}
