//go:build linux

package dirstore_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/nastest"
)

func keysAfter(t *testing.T, s *filestore.Store, delimiter, after string) []string {
	keys := []string{}
	for o, err := range s.ListAfter(t.Context(), "", delimiter, after) {
		require.NoError(t, err)
		keys = append(keys, o.Key)
	}
	return keys
}

func TestDirectoryOfAnotherProgram(t *testing.T) {
	ctx, dir := t.Context(), nastest.Scratch(t)
	names := []string{"u/ /k", "u/Icon\r", "u/caf\xe9\xe9/k", "u/re\u0301sume\u0301", "u/" + strings.Repeat("x", 255)}
	for _, name := range names {
		require.NoError(t, os.MkdirAll(filepath.Dir(dir+"/"+name), 0o755))
		require.NoError(t, os.WriteFile(dir+"/"+name, []byte(name), 0o444))
	}
	from, to := open(t, dir), open(t, nastest.Scratch(t))
	require.Equal(t, names, keysAfter(t, from, "", ""))
	_, err := filestore.Copy(ctx, from, to, nil)
	require.NoError(t, err)
	for _, name := range names {
		requireObject(t, to, name, name, "")
	}
	n, err := from.RemovePrefix(ctx, "u")
	require.NoError(t, err)
	require.Len(t, names, n)
	require.NoDirExists(t, dir+"/u")
}

func TestListAfter(t *testing.T) {
	nas := nastest.Mount(t, nastest.Scratch(t), cached)
	s := open(t, nas.Dir)
	for _, key := range []string{"a/1", "b.txt", "b/1", "b/2/x", "b0"} {
		put(t, s, key, "", "")
	}
	for _, delimiter := range []string{"", "/"} {
		for _, after := range []string{"../x", "a/1", "b", "b/", "b/1", "b/2/", "b/2/x", "z"} {
			want := slices.DeleteFunc(keysAfter(t, s, delimiter, ""), func(k string) bool { return k <= after })
			require.Equal(t, want, keysAfter(t, s, delimiter, after), after)
		}
	}
	nas.SetHook(func(_ nastest.Op, path string) syscall.Errno {
		if strings.HasPrefix(path, "a") {
			return syscall.EIO
		}
		return 0
	})
	require.Equal(t, []string{"b/2/x", "b0"}, keysAfter(t, s, "", "b/1"), "earlier folders are not read")
}
