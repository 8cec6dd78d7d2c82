package server_test

import (
	"bytes"
	"compress/gzip"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/jobs"
)

// runJob runs a schedule's job and returns it after its first attempt.
func (p *person) runJob(schedule string) (job jobs.Info) {
	p.t.Helper()
	newest := func() jobs.Info {
		var list []jobs.Info
		p.must(http.StatusOK, "GET", "/admin/ha/jobs.json?limit=1&schedule="+schedule, nil, &list)
		return append(list, jobs.Info{})[0]
	}
	before := newest().ID
	run := map[string]string{"card": "jobs", "action": "run schedule now", "arg": schedule}
	p.must(http.StatusOK, "POST", "/admin/ha/action", run, nil)
	require.Eventually(p.t, func() bool {
		job = newest()
		return job.ID != before && job.State != "pending" && job.State != "running"
	}, long, 5*time.Millisecond)
	return job
}

// history writes messages with chosen numbers, and imitates a restore by deleting the later ones.
type history struct {
	*person
	db      *sql.DB
	exports *filestore.Store
	clock   int64
}

func (h *history) say(seq int64, ids ...string) (list []store.Message) {
	for i, id := range ids {
		h.clock++
		m := store.Message{Seq: seq + int64(i), ID: id, Room: "lobby", User: "ann", Text: id, At: h.clock}
		_, err := h.db.Exec(`INSERT INTO chat_messages (seq, id, room, user_name, client, number, text, file, created_at)
			VALUES (?,?,?,?,'',0,?,'',?)`, m.Seq, m.ID, m.Room, m.User, m.Text, m.At)
		require.NoError(h.t, err)
		list = append(list, m)
	}
	return list
}

func (h *history) restoreTo(seq int64) {
	_, err := h.db.Exec(`DELETE FROM chat_messages WHERE seq>?`, seq)
	require.NoError(h.t, err)
}

func exportName(after int64) string { return fmt.Sprintf("messages/%019d.jsonl.gz", after) }

// exportAsReleased writes a file in the format of the earlier releases.
func (h *history) exportAsReleased(after int64, list []store.Message) {
	var file bytes.Buffer
	z := gzip.NewWriter(&file)
	for _, m := range list {
		require.NoError(h.t, json.NewEncoder(z).Encode(m))
	}
	require.NoError(h.t, z.Close())
	_, err := h.exports.WriteFile(h.t.Context(), exportName(after), file.Bytes(),
		&filestore.PutOptions{Metadata: map[string]string{"last": fmt.Sprint(list[len(list)-1].Seq)}})
	require.NoError(h.t, err)
}

func (h *history) export(want ...string) {
	h.t.Helper()
	require.EqualValues(h.t, "succeeded", h.runJob("export").State)
	require.ElementsMatch(h.t, want, exportedIDs(h.t, h.exports))
}

func (h *history) retain(kept ...string) {
	h.t.Helper()
	h.runJob("retention")
	var list []message
	h.must(http.StatusOK, "GET", "/api/v4/rooms/lobby/messages", nil, &list)
	var ids []string
	for _, m := range list {
		ids = append(ids, m.ID)
	}
	require.Equal(h.t, kept, ids)
}

func TestExportAfterARestore(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.MessageExportSettings.EnableExport, cfg.DataRetentionSettings.EnableMessageDeletion = true, true
	ann := signUp(t, start(t, cfg, server.Options{Demo: true}).url, "ann")
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	defer db.Close()
	files, err := cfg.FileSettings.Open(t.Context(), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer files.Close()
	exports, err := files.Sub("export")
	require.NoError(t, err)
	keys := func() (list []string) {
		for o, err := range exports.List(t.Context(), "messages/", "") {
			require.NoError(t, err)
			list = append(list, o.Key)
		}
		return list
	}
	fresh := func(t *testing.T) *history {
		h := &history{person: &person{t: t, url: ann.url, http: ann.http}, db: db, exports: exports}
		h.restoreTo(0)
		for _, key := range keys() {
			require.NoError(t, exports.Delete(t.Context(), key))
		}
		return h
	}

	for name, run := range map[string]func(h *history){
		"numbers are still behind": func(h *history) {
			h.say(1, "a", "b", "c")
			h.export("a", "b", "c")
			h.restoreTo(1)
			h.say(2, "x")
			h.retain("x")
			h.export("a", "b", "c", "x")
			require.Equal(h.t, exportName(0), slices.Max(keys()), "earlier releases continue after the last name")
			h.say(3, "y", "z")
			h.export("a", "b", "c", "x", "y", "z")
			h.retain()
		},
		"numbers have passed, twice": func(h *history) {
			h.exportAsReleased(0, h.say(1, "a", "b"))
			h.say(3, "c")
			h.export("a", "b", "c")
			h.restoreTo(1)
			h.say(2, "x", "y", "z")
			h.export("a", "b", "c", "x", "y", "z")
			h.restoreTo(2)
			h.say(3, "p", "q", "r")
			h.retain("p", "q", "r")
			h.export("a", "b", "c", "x", "y", "z", "p", "q", "r")
			h.export("a", "b", "c", "x", "y", "z", "p", "q", "r")
		},
		"an earlier release has skipped messages": func(h *history) {
			h.exportAsReleased(0, h.say(1, "a", "b"))
			h.restoreTo(1)
			h.exportAsReleased(2, h.say(2, "x", "y")[1:])
			h.retain("x", "y")
			h.export("a", "b", "x", "y")
		},
		"old files were moved away": func(h *history) {
			h.say(1, "a", "b")
			h.exportAsReleased(2, h.say(3, "c"))
			h.export("c")
			h.restoreTo(1)
			h.say(2, "x")
			h.retain("x")
			h.export("c", "x")
		},
	} {
		t.Run(name, func(t *testing.T) { run(fresh(t)) })
	}
	// This comes last, because it leaves a job to be retried.
	t.Run("a file is damaged", func(t *testing.T) {
		h := fresh(t)
		h.say(1, "a")
		_, err := exports.WriteFile(t.Context(), exportName(0), []byte("not gzip"),
			&filestore.PutOptions{Metadata: map[string]string{"last": "1"}})
		require.NoError(t, err)
		h.retain("a")
		job := h.runJob("export")
		require.NotEqualValues(t, "succeeded", job.State)
		require.Contains(t, fmt.Sprint(job), "move it away", "the remedy for an operator without a copy")
		require.NoError(t, exports.Delete(t.Context(), exportName(0)))
		h.export("a")
	})
}
