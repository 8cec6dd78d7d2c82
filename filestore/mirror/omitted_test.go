package mirror_test

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/mirror"
)

func TestExtensionThatCannotBeSeenIsKeptAndReported(t *testing.T) {
	ctx, root := t.Context(), t.TempDir()
	plain, err := dirstore.Open(ctx, dirstore.Config{Dir: root})
	require.NoError(t, err)
	t.Cleanup(func() { plain.Close() })
	store, faults := filestoretest.NewFaults(plain)
	cfg := mirror.Config{Store: store, Dir: t.TempDir(), Prefix: "ext"}
	m := newMirror(t, cfg)
	for _, id := range []string{"linked", "unrouted", "stray"} {
		_, err := m.Install(ctx, id, "1", bytes.NewReader(bundle(t, map[string]string{"f": id})), nil)
		require.NoError(t, err)
	}
	outside := filepath.Join(t.TempDir(), "linked")
	require.NoError(t, os.Rename(filepath.Join(root, "ext/linked"), outside))
	require.NoError(t, os.Symlink(outside, filepath.Join(root, "ext/linked")))
	require.NoError(t, os.WriteFile(filepath.Join(root, "ext/stray/Icon\r"), nil, 0o600))
	faults.Before(func(_ context.Context, op, key string) error {
		if op == "get" && strings.HasPrefix(key, "ext/unrouted/") {
			return fs.ErrNotExist
		}
		return nil
	})

	m, _ = start(t, cfg)
	require.NoError(t, m.SetEnabled(ctx, "stray", true))
	require.Len(t, m.List(), 3)
	err = m.Check(ctx)
	require.ErrorContains(t, err, "linked")
	require.ErrorContains(t, err, "unrouted")
	require.NotContains(t, err.Error(), "stray")
	require.NoError(t, m.Remove(ctx, "stray"))
	require.NoDirExists(t, filepath.Join(root, "ext/stray"))
	require.Len(t, m.List(), 2)
}
