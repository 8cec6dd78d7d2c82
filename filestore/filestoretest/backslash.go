package filestoretest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

// backslashes checks that no key or prefix leaves a view, however the storage reads a backslash.
func backslashes(t *testing.T, s *filestore.Store) {
	ctx := t.Context()
	put(t, s, "b/k", "of b")
	a, err := s.Sub("a")
	require.NoError(t, err)

	for _, key := range []string{`..\b\k`, `..\b/k`, `x\..\..\b\k`, `\..\b\k`, `\`, `.nines\k`} {
		_, err := a.ReadFile(ctx, key)
		require.Error(t, err, key)
		require.Error(t, a.Delete(ctx, key), key)
		require.Error(t, a.Move(ctx, key, "taken"), key)
		_, err = a.WriteFile(ctx, key, []byte("of a"), nil)
		if !s.Capabilities().LiteralBackslash {
			require.ErrorIs(t, err, filestore.ErrInvalidKey, key)
		} else if err == nil { // A server may refuse it all the same.
			require.Equal(t, []string{"a/" + key, "b/k"}, listed(t, s, "", ""))
			require.NoError(t, a.Delete(ctx, key))
		}
	}

	for _, dir := range []string{`a\..\b`, `\b`, `b\`, `.\b`} {
		n, _ := s.RemovePrefix(ctx, dir)
		require.Zero(t, n, dir)
		if view, err := s.Sub(dir); err == nil {
			_, err = view.ReadFile(ctx, "k")
			require.Error(t, err, dir)
		}
	}
	require.Equal(t, "of b", get(t, s, "b/k"))

	// A move between two spellings, which may name one object, must not lose it.
	put(t, a, `corp\ann/k`, "text")
	require.NoError(t, a.Move(ctx, `corp\ann/k`, `corp\ann\k`))
	require.NoError(t, a.Move(ctx, `corp\ann\k`, `corp\ann/k`))
	require.Equal(t, "text", get(t, a, `corp\ann/k`))
	n, err := a.RemovePrefix(ctx, `corp\ann`)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, []string{"b/k"}, listed(t, s, "", ""))
}
