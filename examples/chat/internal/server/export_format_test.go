package server_test

import (
	"database/sql"
	"encoding/csv"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// openDatabase opens the SQLite database of a server.
func openDatabase(t *testing.T, cfg settings.Config) *sql.DB {
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// The archive starts with a file of JSON lines, and continues in CSV across a restore.
func TestExportAsCSV(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.MessageExportSettings.EnableExport, cfg.MessageExportSettings.ExportFormat = true, "csv"
	cfg.DataRetentionSettings.EnableMessageDeletion = true
	ann := signUp(t, start(t, cfg, server.Options{Demo: true}).url, "ann")
	files, err := cfg.FileSettings.Open(t.Context(), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer files.Close()
	h := &history{person: ann, db: openDatabase(t, cfg)}
	h.exports, err = files.Sub("export")
	require.NoError(t, err)
	export := func() (texts []string) {
		require.EqualValues(t, "succeeded", h.runJob("export").State)
		names, err := filepath.Glob(filepath.Join(cfg.FileSettings.Directory, "export/messages/*.csv"))
		require.NoError(t, err)
		for _, name := range names {
			file, err := os.ReadFile(name)
			require.NoError(t, err)
			rows, err := csv.NewReader(strings.NewReader(string(file))).ReadAll()
			require.NoError(t, err)
			require.Equal(t, "text", rows[0][5])
			for _, row := range rows[1:] {
				texts = append(texts, row[5])
			}
		}
		return texts
	}

	h.exportAsReleased(0, h.say(1, "a"))
	h.say(2, "=b", "c\r\nd", "e")
	require.Equal(t, []string{"'=b", "c\nd", "e"}, export())
	h.restoreTo(3)
	h.say(4, "x", "y")
	h.retain("x", "y")
	require.ElementsMatch(t, []string{"'=b", "c\nd", "e", "x", "y"}, export())
	require.Len(t, export(), 5)
	require.Equal(t, []string{"a"}, exportedIDs(t, h.exports))

	// An archiver collects all files. The next one has only new messages, and a name of its own.
	_, err = h.exports.RemovePrefix(t.Context(), "messages")
	require.NoError(t, err)
	require.Empty(t, export())
	h.say(6, "z")
	require.Equal(t, []string{"z"}, export())
	require.FileExists(t, filepath.Join(cfg.FileSettings.Directory, "export/messages/0000000000000000005.csv"))
}

func TestUnknownExportFormat(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.LogSettings.EnableConsole, cfg.MessageExportSettings.EnableExport = false, true
	unknown := cfg
	unknown.MessageExportSettings.ExportFormat = "actiance"
	err := server.Run(t.Context(), nil, settings.Source{Default: &unknown}, server.Options{})
	require.ErrorContains(t, err, `ExportFormat "actiance" is not a format that this server writes`)

	// A cluster that already exports must be able to start with its file.
	first := start(t, cfg, server.Options{Demo: true})
	require.EqualValues(t, "succeeded", newPerson(t, first.url).runJob("export").State)
	first.stop()
	start(t, unknown, server.Options{}).awaitText("/healthz?verbose", `ExportFormat "actiance"`)
}
