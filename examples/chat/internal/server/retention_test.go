package server_test

import (
	"database/sql"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

func TestRetentionPeriod(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		days, hours int
		kept        []string
	}{
		"hours override days": {365, 61320, []string{"today", "two-years"}},
		"hours without days":  {0, 12, []string{"today"}},
		"largest hours":       {365, math.MaxInt, []string{"today", "two-years", "eight-years"}},
		"largest days":        {math.MaxInt, 0, []string{"today", "two-years", "eight-years"}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config(t.TempDir())
			r := &cfg.DataRetentionSettings
			r.EnableMessageDeletion, r.MessageRetentionDays, r.MessageRetentionHours = true, c.days, c.hours
			ann := signUp(t, start(t, cfg, server.Options{Demo: true}).url, "ann")
			db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
			require.NoError(t, err)
			defer db.Close()
			// Every period deletes the oldest message, which shows that the job has run.
			for id, years := range map[string]int{"today": 0, "two-years": 2, "eight-years": 8, "oldest": 300} {
				ann.must(http.StatusCreated, "POST", "/api/v4/posts", post("lobby", id, id), nil)
				created := time.Now().AddDate(-years, 0, 0).UnixMilli()
				_, err = db.Exec(`UPDATE chat_messages SET created_at=? WHERE id=?`, created, id)
				require.NoError(t, err)
			}

			run := map[string]string{"card": "jobs", "action": "run schedule now", "arg": "retention"}
			ann.must(http.StatusOK, "POST", "/admin/ha/action", run, nil)
			var list []message
			require.Eventually(t, func() bool {
				ann.must(http.StatusOK, "GET", "/api/v4/rooms/lobby/messages", nil, &list)
				return len(list) < 4
			}, long, poll)
			var kept []string
			for _, m := range list {
				kept = append(kept, m.ID)
			}
			require.ElementsMatch(t, c.kept, kept)
		})
	}
}

func TestFilesGoWithTheirMessages(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.DataRetentionSettings.EnableMessageDeletion, cfg.DataRetentionSettings.MessageRetentionHours = true, 1
	ann := signUp(t, start(t, cfg, server.Options{Demo: true}).url, "ann")
	keys := map[string]string{}
	for _, id := range []string{"old", "released", "new", "waiting"} {
		_, keys[id] = ann.put(id+".jpg", "image/jpeg", photo(t, 8, 8, 1))
		ann.must(http.StatusOK, "GET", "/api/v4/previews/"+keys[id], nil, nil)
		if id != "waiting" {
			ann.must(http.StatusCreated, "POST", "/api/v4/posts", map[string]string{"room": "lobby", "id": id, "file": keys[id]}, nil)
		}
	}
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	defer db.Close()
	// The last two statements delete a message as the earlier releases do.
	_, err = db.Exec(`UPDATE chat_files SET created_at=created_at-7200000;
		UPDATE chat_messages SET created_at=created_at-7200000 WHERE id='old';
		UPDATE chat_files SET message='' WHERE message='released';
		DELETE FROM chat_messages WHERE id='released'`)
	require.NoError(t, err)

	require.EqualValues(t, "succeeded", ann.runJob("retention").State)
	for id, key := range keys {
		for _, name := range []string{key, strings.Replace(key, "uploads/", "previews/", 1)} {
			_, err := os.Stat(filepath.Join(cfg.FileSettings.Directory, name))
			require.Equal(t, id == "new" || id == "waiting", err == nil, name)
		}
	}
}
