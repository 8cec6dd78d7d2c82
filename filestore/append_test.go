package filestore_test

import (
	"bytes"
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/memstore"
)

// appendingTo is an Appender that copies the new content to w.
type appendingTo struct {
	filestore.Driver
	w io.Writer
}

func (d appendingTo) Append(_ context.Context, key string, r io.Reader, _ *filestore.AppendOptions) (filestore.Object, error) {
	_, err := io.Copy(d.w, r)
	return filestore.Object{Key: key}, err
}

// lastWrite keeps the slice of the last Write.
type lastWrite struct{ b []byte }

func (w *lastWrite) Write(b []byte) (int, error) {
	w.b = b
	return len(b), nil
}

func TestAppendPassesMemoryWithoutCopying(t *testing.T) {
	var w lastWrite
	s := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return appendingTo{d, &w} })
	content := make([]byte, 1<<20)

	_, err := s.Append(t.Context(), "k", bytes.NewReader(content), nil)
	require.NoError(t, err)
	require.Same(t, &content[0], &w.b[0])
	require.EqualValues(t, len(content), s.Stats().BytesIn)
}
