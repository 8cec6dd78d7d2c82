package mirror_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/memstore"
	"github.com/nines-go/nines/filestore/mirror"
)

func TestBundleMayBePaddedWithZeros(t *testing.T) {
	m := newMirror(t, mirror.Config{Store: memstore.Open(), Dir: t.TempDir()})
	install := func(parts ...[]byte) error {
		_, err := m.Install(t.Context(), "x", "1", bytes.NewReader(slices.Concat(parts...)), nil)
		return err
	}
	plain := bundle(t, map[string]string{"f": "text"})
	padding := make([]byte, 10240-len(plain)) // as from bsdtar -czf -
	require.NoError(t, install(plain, padding))
	require.NoError(t, install(plain, padding[:1]))

	var members bytes.Buffer
	r, err := gzip.NewReader(bytes.NewReader(plain))
	for err == nil {
		w := gzip.NewWriter(&members)
		_, err = io.CopyN(w, r, 500)
		require.NoError(t, w.Close())
	}
	require.NoError(t, install(members.Bytes(), padding))

	require.ErrorIs(t, install(plain, padding, []byte("other data")), mirror.ErrBundle)
	plain[len(plain)-8]++ // the checksum
	require.ErrorIs(t, install(plain, padding), mirror.ErrBundle)
}
