package server_test

import (
	"bufio"
	"database/sql"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

// card reads figures of a card of the console.
func (p *person) card(name string, figures any) {
	p.t.Helper()
	var doc struct {
		Nodes []struct {
			Self  bool
			Cards []struct {
				Name  string
				Stats jsonText
			}
		}
	}
	p.must(http.StatusOK, "GET", "/admin/ha/status.json", nil, &doc)
	for _, n := range doc.Nodes {
		for _, c := range n.Cards {
			if n.Self && c.Name == name {
				c.Stats.into(p.t, figures)
				return
			}
		}
	}
	require.FailNow(p.t, "no card", name)
}

// TestRetentionDeletesOldMessages has the job run from the console's button.
func TestRetentionDeletesOldMessages(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.DataRetentionSettings.EnableMessageDeletion, cfg.DataRetentionSettings.MessageRetentionDays = true, 30
	s := start(t, cfg, server.Options{Demo: true})
	ann := signUp(t, s.url, "ann")
	for _, id := range []string{"old", "new"} {
		ann.must(http.StatusCreated, "POST", "/api/v4/posts", post("lobby", id, id+" message"), nil)
	}
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec(`UPDATE chat_messages SET created_at=? WHERE id='old'`, time.Now().AddDate(0, 0, -31).UnixMilli())
	require.NoError(t, err)
	_, err = db.Exec(`UPDATE chat_sessions SET expires_at=0`)
	require.NoError(t, err)
	ann.must(http.StatusOK, "POST", "/api/v4/demo/login", map[string]string{"username": "ann"}, nil)

	ann.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": "jobs", "action": "run schedule now", "arg": "retention"}, nil)
	var list []message
	require.Eventually(t, func() bool {
		ann.must(http.StatusOK, "GET", "/api/v4/rooms/lobby/messages", nil, &list)
		return len(list) == 1
	}, long, poll)
	require.Equal(t, "new", list[0].ID)
	ann.must(http.StatusOK, "GET", "/api/v4/search?q=old", nil, &list)
	require.Empty(t, list, "it is found no more")
	var sessions int
	require.NoError(t, db.QueryRow(`SELECT count(*) FROM chat_sessions`).Scan(&sessions))
	require.Equal(t, 1, sessions, "the expired one is gone")
	var figures struct{ Deleted int }
	require.Eventually(t, func() bool { ann.card("chat", &figures); return figures.Deleted == 1 }, long, poll)
}

func TestHeartbeatIsOnTheConsole(t *testing.T) {
	t.Parallel()
	s := start(t, config(t.TempDir()), server.Options{Demo: true})
	p := newPerson(t, s.url)
	p.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": "jobs", "action": "run schedule now", "arg": "heartbeat"}, nil)
	require.Eventually(t, func() bool {
		var figures struct {
			Heartbeats    int
			HeartbeatNode string `json:"heartbeat_node"`
		}
		p.card("chat", &figures)
		return figures.Heartbeats >= 1 && figures.HeartbeatNode != ""
	}, long, poll)
}

// TestAnOpenConsoleDoesNotHoldTheServer leaves a stream open while the server is asked to stop.
func TestAnOpenConsoleDoesNotHoldTheServer(t *testing.T) {
	t.Parallel()
	s := start(t, config(t.TempDir()), server.Options{})
	res, err := operatorAt(s).http.Get(s.url + "/admin/ha/events")
	require.NoError(t, err)
	defer res.Body.Close()
	lines := bufio.NewScanner(res.Body)
	lines.Buffer(nil, 1<<20)
	require.True(t, lines.Scan() && strings.Contains(res.Header.Get("Content-Type"), "event-stream"))
	s.stop()
	select {
	case err := <-s.done:
		s.done <- err
		require.NoError(t, err, "it has waited for a request in vain")
	case <-time.After(long):
		require.FailNow(t, "the server did not end")
	}
}
