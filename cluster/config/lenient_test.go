package config_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/config"
)

func TestLenientSettingIgnoresTheWrongTypeUntilASave(t *testing.T) {
	type settings struct {
		Mail optionalSection `nines:"lenient"`
	}
	for text, name := range map[string]string{`{"mail": {"port": "25"}}`: "Mail.port", `{"Mail": []}`: "Mail"} {
		cfg := config.Config[settings]{Path: filepath.Join(t.TempDir(), "app.json")}
		require.NoError(t, os.WriteFile(cfg.Path, []byte(text), 0o600))
		store, err := config.Open(t.Context(), cfg)
		require.NoError(t, err)
		require.Zero(t, *store.Get())
		require.Equal(t, []string{name}, store.Accepted())

		require.NoError(t, store.Save(t.Context(), func(s *settings) error { s.Mail.Port = 26; return nil }, nil))
		require.Empty(t, store.Accepted())
		store, err = config.Open(t.Context(), cfg)
		require.NoError(t, err)
		require.Equal(t, 26, store.Get().Mail.Port)
	}
}
