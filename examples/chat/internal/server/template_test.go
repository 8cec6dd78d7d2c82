package server_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// migrated returns the contents of a SQLite file that has all tables.
var migrated = sync.OnceValues(func() ([]byte, error) {
	dir, err := os.MkdirTemp("", "nines-chat-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	cfg := config(dir)
	_, err = server.Migrate(context.Background(), settings.Source{Default: &cfg}, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(dir, "chat.db"))
})

// copyTables creates the SQLite file of cfg, if it has one that does not exist yet. Copying the
// tables takes much less time than creating them.
func copyTables(t *testing.T, cfg settings.Config) {
	t.Helper()
	path, _, _ := strings.Cut(strings.TrimPrefix(cfg.SqlSettings.DataSource, "file:"), "?")
	if _, err := os.Stat(path); cfg.SqlSettings.DriverName != "sqlite" || !errors.Is(err, os.ErrNotExist) {
		return
	}
	tables, err := migrated()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, tables, 0o600))
}
