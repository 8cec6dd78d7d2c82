// Package optionstest checks what the library's own drivers promise beyond the conformance suite.
package optionstest

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

// AcceptsNil passes nil options to each method of the store's driver, as a wrapper may.
func AcceptsNil(t *testing.T, s *filestore.Store) {
	ctx := t.Context()
	var d filestore.Driver
	filestore.Wrap(s, func(inner filestore.Driver) filestore.Driver {
		d = inner
		return inner
	})

	o, err := d.Put(ctx, "folder/a.txt", strings.NewReader("text"), nil)
	require.NoError(t, err)

	r, _, err := d.Get(ctx, o.Key, nil)
	require.NoError(t, err)
	content, err := io.ReadAll(r)
	require.NoError(t, errors.Join(err, r.Close()))
	require.Equal(t, "text", string(content))

	if s.Capabilities().SignedURL {
		link, err := filestore.TrySign(ctx, d, o.Key, nil)
		require.NoError(t, err)
		require.Equal(t, 2, strings.Count(link, "a.txt"), "the key and the file name in %s", link)
	}

	if s.PartLimits().MaxParts > 0 {
		joined, err := filestore.TryMultipart(d).JoinParts(ctx, "joined", []filestore.Object{o}, nil, nil)
		require.NoError(t, err)
		require.EqualValues(t, 4, joined.Size)
	}

	longer, err := filestore.TryAppend(ctx, d, o.Key, strings.NewReader("!"), nil)
	if !errors.Is(err, errors.ErrUnsupported) {
		require.NoError(t, err)
		require.EqualValues(t, 5, longer.Size)
	}
}
