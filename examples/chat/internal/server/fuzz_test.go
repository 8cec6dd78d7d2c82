package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzDirectory(f *testing.F) {
	hash := "$2y$05$" + strings.Repeat("a", 53)
	f.Add("# staff\r\n Ann :" + hash + "\rbob:" + hash)
	f.Add("ann:" + hash + "\nANN:" + hash)
	f.Add("ann " + hash)
	path := filepath.Join(f.TempDir(), "htpasswd")
	read := func(t *testing.T, text string) (map[string]string, error) {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return readDirectory(path)
	}
	f.Fuzz(func(t *testing.T, text string) {
		hashes, err := read(t, text)
		if err != nil {
			return
		}
		var written strings.Builder
		for name, hash := range hashes {
			written.WriteString(name + ":" + hash + "\n")
		}
		again, err := read(t, written.String())
		require.NoError(t, err)
		require.Equal(t, hashes, again)
	})
}
