//go:build linux

package dirstore_test

import (
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/nastest"
)

func TestListContinuesPastAnUnreadableFolder(t *testing.T) {
	nas := nastest.Mount(t, nastest.Scratch(t), nastest.Options{})
	s := open(t, nas.Dir)
	for _, key := range []string{"a/k", "b/k", "c/k"} {
		_, err := s.WriteFile(t.Context(), key, nil, nil)
		require.NoError(t, err)
	}
	nas.SetHook(func(op nastest.Op, path string) syscall.Errno {
		if op == nastest.Readdir && path == "b" {
			return syscall.EACCES
		}
		return 0
	})
	p, err := filestore.Verify(t.Context(), s, nil)
	require.ErrorIs(t, err, fs.ErrPermission)
	require.ErrorContains(t, err, `"b/"`)
	require.EqualValues(t, 2, p.Copied)
	err = fs.WalkDir(s.FS(t.Context()), ".", func(_ string, _ fs.DirEntry, err error) error { return err })
	require.ErrorIs(t, err, fs.ErrPermission)
}
