//go:build linux

package soak

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/soak/history"
)

// get sends a request to the node itself, with the admin token.
func (n *node) get(path string) ([]byte, error) { return n.fetch(n.url(path)) }

func (n *node) fetch(url string) ([]byte, error) {
	req, _ := http.NewRequest(http.MethodGet, url, nil)
	req.Header.Set("Authorization", "Bearer "+adminToken)
	res, err := n.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("node %d: %s: %.400s", n.i+1, res.Status, body)
	}
	return body, err
}

func (n *node) ready() error {
	_, err := n.get("/api/v4/system/ping")
	return err
}

// green returns nil if every node is ready and the console reports no problem.
func (r *rig) green() error {
	for _, n := range r.nodes {
		if err := n.ready(); err != nil {
			return err
		}
	}
	body, err := r.witness().get("/admin/ha/status.json")
	if err != nil {
		return err
	}
	var status struct{ Verdict struct{ Level, Text string } }
	if err := json.Unmarshal(body, &status); err != nil || status.Verdict.Level == "green" {
		return err
	}
	return fmt.Errorf("%s: %s", status.Verdict.Level, status.Verdict.Text)
}

// every calls fn at an interval until ctx ends.
func every(ctx context.Context, interval time.Duration, fn func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for ctx.Err() == nil {
		fn()
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

func (n *node) recordReadiness() {
	at := n.now()
	err := n.ready()
	until := n.now()
	n.record(func(h *history.History) {
		if err == nil {
			h.Ready = append(h.Ready, history.Ready{At: at, Until: until, Node: n.i + 1})
		} else {
			h.Unready = append(h.Unready, history.Unready{At: at, Until: until, Node: n.i + 1, Reason: err.Error()})
		}
	})
}

// bookkeeping lists the rows that must not accumulate. Finished jobs and delivered messages are
// left out, because they are kept for longer than a run.
var bookkeeping = []string{
	"ClusterDiscovery", "nines_lease_terms", "nines_lease_beats", "nines_job_nodes",
	"nines_job_progress", "nines_job_locks", "nines_jobs WHERE state < 3", "nines_links",
}

func (r *rig) recordSample() {
	s := history.Sample{At: r.now(), Gauges: map[string]float64{}}
	for _, n := range r.nodes {
		metrics, _ := n.get("/metrics") // the node may be down
		for line := range strings.Lines(string(metrics)) {
			name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			switch value, _ := strconv.ParseFloat(text, 64); {
			case name == "process_resident_memory_bytes":
				s.Gauges[history.Memory] = max(s.Gauges[history.Memory], value)
			case n != r.witness():
			case name == "go_goroutines", name == "go_memstats_heap_alloc_bytes", name == "process_open_fds":
				s.Gauges[name] = value
			}
		}
	}
	for _, rows := range bookkeeping {
		var count float64
		if r.db.admin[r.db.master()].QueryRow(`SELECT count(*) FROM `+rows).Scan(&count) == nil {
			s.Gauges[rows] = count
		}
	}
	r.record(func(h *history.History) { h.Samples = append(h.Samples, s) })
}

// none returns a check that passes when the given rows do not exist.
func (r *rig) none(rows string) func() error {
	return func() error {
		var count int
		if err := r.db.admin[r.db.master()].QueryRow(`SELECT count(*) FROM ` + rows).Scan(&count); err != nil || count == 0 {
			return err
		}
		return fmt.Errorf("%d rows in %s", count, rows)
	}
}

// readEffects adds the rows of the schedule and of the leaders to the history, and marks the posts
// and uploads that have no row.
func (r *rig) readEffects(h *history.History) {
	each := func(query string, row func(), dest ...any) {
		rows, err := r.db.admin[r.db.master()].Query(query)
		require.NoError(r.t, err)
		defer rows.Close()
		for rows.Next() {
			require.NoError(r.t, rows.Scan(dest...))
			row()
		}
		require.NoError(r.t, rows.Err())
	}
	var due int64
	each(`SELECT due FROM soak_slots`, func() { h.Slots = append(h.Slots, due) }, &due)
	var w history.Write
	each(`SELECT term, node FROM soak_writes ORDER BY id`, func() { h.Writes = append(h.Writes, w) }, &w.Term, &w.Node)
	var key string
	stored := map[string]bool{}
	each(`SELECT CONCAT(client, ' ', number) FROM chat_messages`, func() { stored[key] = true }, &key)
	each(`SELECT name FROM chat_files`, func() { stored[key] = true }, &key)
	for i, op := range h.Ops {
		h.Ops[i].NoRow = op.Kind == history.Post && !stored[fmt.Sprint(op.Client, " ", op.Number)] ||
			op.Kind == history.Upload && !stored[op.Key]
	}
}
