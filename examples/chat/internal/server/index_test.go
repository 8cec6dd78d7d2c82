package server_test

import (
	"database/sql"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

// TestFilesAreFoundByTheirWords has the job run from the console's button. A file that cannot be
// read keeps no other out of the index, and is tried again.
func TestFilesAreFoundByTheirWords(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	s := start(t, cfg, server.Options{Demo: true})
	ann, ben := signUp(t, s.url, "ann"), signUp(t, s.url, "ben")
	ann.pauseIndexing()
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	defer db.Close()
	send := func(id, name, kind, body string) (key string) {
		_, key = ann.put(name, kind, body)
		ann.must(http.StatusCreated, "POST", "/api/v4/posts", map[string]any{"room": "lobby", "id": id, "file": key}, nil)
		return key
	}
	send("notes", "notes.txt", "text/plain", "The harbour opens in spring\x00\xff")
	send("picture", "x.bin", "application/octet-stream", "harbour")
	broken := send("broken", "broken.txt", "text/plain", "The harbour is closed")
	file := filepath.Join(cfg.FileSettings.Directory, filepath.FromSlash(broken))
	away := file + ".away"
	require.NoError(t, os.Rename(file, away))

	index := func(outcome string) {
		t.Helper()
		var before, id int64
		require.NoError(t, db.QueryRow(`SELECT COALESCE(max(id),0) FROM nines_jobs`).Scan(&before))
		ann.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": "jobs", "action": "run schedule now", "arg": "search-index"}, nil)
		require.Eventually(t, func() bool {
			return db.QueryRow(`SELECT id FROM nines_jobs WHERE schedule='search-index' AND id>? AND outcome=?`, before, outcome).Scan(&id) == nil
		}, long, poll, "%s", outcome)
	}
	find := func() string {
		var list []message
		ben.must(http.StatusOK, "GET", "/api/v4/search?q=harbour", nil, &list)
		ids := []string{}
		for _, m := range list {
			ids = append(ids, m.ID)
		}
		return strings.Join(ids, " ")
	}
	require.Empty(t, find())
	index("warning")
	require.Equal(t, "notes", find())
	require.NoError(t, os.Rename(away, file))
	index("succeeded")
	require.Equal(t, "broken notes", find())

	send("named", "harbour.bin", "application/octet-stream", "")
	require.Equal(t, "named broken notes", find())
	index("succeeded")
	require.Equal(t, "named broken notes", find())
}
