package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/config"
)

func TestHugeFilesAreRefused(t *testing.T) {
	t.Parallel()
	type settings struct{ Name string }
	huge := filepath.Join(t.TempDir(), "app.json")
	require.NoError(t, os.WriteFile(huge, []byte(`{"Name": "kept"}`), 0o600))
	store, err := config.Open(t.Context(), config.Config[settings]{Path: huge})
	require.NoError(t, err)
	require.NoError(t, os.Truncate(huge, 3<<30))
	require.ErrorContains(t, store.Reload(t.Context()), "larger than 64 MiB")
	require.Equal(t, "kept", store.Get().Name)

	paths := []string{huge}
	if _, err := os.Stat("/dev/zero"); err == nil {
		paths = append(paths, "/dev/zero")
	}
	for _, path := range paths {
		for _, cfg := range []config.Config[settings]{
			{Path: path},
			{EnvPrefix: "APP_", Env: []string{"APP_NAME_FILE=" + path}},
		} {
			_, err := config.Open(t.Context(), cfg)
			require.ErrorContains(t, err, "larger than 64 MiB")
		}
	}
}

func TestIndentationDoesNotMakeAFileTooLarge(t *testing.T) {
	config.LimitFileSize(t, 1<<20)
	const elements = 2200 // Each would have a line of more than 500 bytes.
	cfg := freeFormConfig(t, `{"Legacy":`+inArrays(maxDepth-1, strings.Repeat("1,", elements)+"1")+"}")
	store, err := config.Open(t.Context(), cfg)
	require.NoError(t, err)
	require.NoError(t, edit(t, store, "1"))
	_, err = config.Open(t.Context(), cfg)
	require.NoError(t, err)
}
