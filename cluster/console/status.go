package console

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/internal/network/inflight"
	"github.com/nines-go/nines/internal/part/health"
	"github.com/nines-go/nines/internal/part/readiness"
)

// The topics of requests between consoles.
const (
	statusTopic = "nines.console.status"
	actionTopic = "nines.console.action"
)

// report is the state that a node sends to other consoles.
type report struct {
	Cards    []CardStatus      `json:"cards"`
	Reasons  []Reason          `json:"reasons"` // the node's problems, as it sees them itself
	Sees     map[string]string `json:"sees"`    // the state of each other member, by ID
	Ready    bool              `json:"ready"`
	LogLevel string            `json:"log_level,omitempty"`
	Links    []Link            `json:"links,omitempty"`
	Former   map[string]string `json:"former,omitempty"` // see formerNames
}

// localCards runs the checks of this node's cards. It returns their state with their statistics,
// and whether the node is ready.
func (h *Handler) localCards(ctx context.Context) (cards []CardStatus, ready bool) {
	results, ready := h.monitor.Examine(ctx)
	results = results[1:] // the node's own findings have their own place
	cards = []CardStatus{}
	redact := h.redactor()

	for i, c := range h.cfg.Cards {
		out := CardStatus{Name: c.Name, Level: "green", Stats: json.RawMessage("null")}
		err := results[i].Err
		if c.Stats != nil {
			err = cmp.Or(h.safely("card "+c.Name, func() error {
				out.Stats = redact.json(encode(c.Stats()))
				return nil
			}), err)
		}

		if err != nil {
			out.Level, out.Error, out.Remedy = classify(err)
			out.Error = redact.text(out.Error)
			out.Remedy = redact.text(out.Remedy)
			out.Outage = health.IsOutage(err)
		}
		for _, a := range c.Actions {
			out.Actions = append(out.Actions, ActionInfo{a.Name, a.Every, a.Ask})
		}
		cards = append(cards, out)
	}
	return cards, ready
}

// safely calls fn, which runs a card or an action of the program, and turns a panic into an error.
func (h *Handler) safely(name string, fn func() error) error {
	return readiness.Safely(h.log, name, fn)
}

// line returns the card's error after its name and a colon.
func (c CardStatus) line() string { return readiness.Result{Name: c.Name}.Line(c.Error) }

// classify returns the level, message and remedy of an error from a Check.
func classify(err error) (level, text, remedy string) {
	return health.Level(err), err.Error(), health.Remedy(err)
}

func (h *Handler) handleStatus(ctx context.Context, _ string, _ struct{}) (report, error) {
	return h.report(ctx), nil
}

// report runs all checks and returns this node's report.
func (h *Handler) report(ctx context.Context) report {
	n := h.cfg.Node
	redact := h.redactor()
	cards, ready := h.localCards(ctx)
	out := report{Cards: cards, Ready: ready, Reasons: []Reason{}, Sees: map[string]string{}}

	for _, m := range n.Status().Members {
		if m.Member.ID == n.ID() {
			out.Reasons = nodeStatusOf(m, redact).Reasons
		} else {
			out.Sees[m.Member.ID] = string(m.Member.State)
		}
	}
	out.Former = formerNames(n.Members())

	for _, p := range n.Stats().Peers {
		out.Links = append(out.Links, Link{
			Peer:           p.ID,
			Up:             p.Up,
			RTT:            p.RTT.Seconds(),
			Database:       p.Database,
			DatabaseReason: p.DatabaseReason,
			Relayed:        p.Relayed,
		})
	}
	if h.cfg.Logs != nil {
		out.LogLevel = h.cfg.Logs.Level().String()
	}
	return out
}

// maxFormerNames bounds a report while a node restarts again and again.
const maxFormerNames = 100

// formerNames returns the names of the newest members that are down, by ID. The status omits those
// that have left or restarted, but the metrics and lists of the parts still have their IDs.
func formerNames(members []cluster.Member) map[string]string {
	names := map[string]string{}
	for _, m := range slices.Backward(members) {
		if isDown(m) && m.Name != "" && len(names) < maxFormerNames {
			names[m.ID] = m.Name
		}
	}
	return names
}

// statusCache lets all open event streams share one round of queries.
type statusCache struct {
	mu      sync.Mutex
	done    chan struct{} // closed when the pending round has stored its result
	status  Status
	updated time.Time
	pending bool
}

const statusTTL = 400 * time.Millisecond

// cachedStatus is like status, but reuses a result that is younger than statusTTL or is being
// computed.
func (h *Handler) cachedStatus(ctx context.Context) (Status, error) {
	s := &h.cache
	for {
		s.mu.Lock()
		if time.Since(s.updated) < statusTTL {
			defer s.mu.Unlock()
			return s.status, nil
		}

		if !s.pending {
			s.pending = true
			s.done = make(chan struct{})
			s.mu.Unlock()

			// Other requests may be waiting for this result, so the end of ctx must not cancel it.
			doc := h.status(context.WithoutCancel(ctx))

			s.mu.Lock()
			s.status = doc
			s.updated = time.Now()
			s.pending = false
			close(s.done)
			s.mu.Unlock()
			return doc, nil
		}

		done := s.done
		s.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
			return Status{}, context.Cause(ctx)
		}
	}
}

// status queries every node for its report and merges the reports with this node's member list.
func (h *Handler) status(ctx context.Context) Status {
	n := h.cfg.Node
	results := map[string]nodeResult[report]{}
	var own report
	var wg sync.WaitGroup
	wg.Go(func() { own = h.report(ctx) })
	wg.Go(func() {
		if len(n.Alive()) > 1 {
			results = queryNodes[report](ctx, h, "", statusTopic, struct{}{})
		}
	})
	wg.Wait()

	self := n.ID()
	redact := h.redactor()
	results[self] = nodeResult[report]{Value: &own}
	doc := Status{
		Schema:       1,
		At:           time.Now(),
		Node:         self,
		Nodes:        []NodeStatus{},
		AllowActions: h.cfg.AllowActions,
		Logs:         h.cfg.Logs != nil,
		Settings:     h.cfg.Settings != nil,
		Jobs:         h.jobs != nil,
		former:       map[string]string{},
	}

	for _, m := range n.Status().Members {
		out := nodeStatusOf(m, redact)
		out.Self = m.Member.ID == self
		out.Worker = n.Internal().IsWorker(m.Member.ID)
		if a, asked := results[m.Member.ID]; asked {
			out.merge(a)
			if a.Value != nil {
				maps.Copy(doc.former, a.Value.Former)
			}
		}
		doc.Nodes = append(doc.Nodes, out)
	}

	dropFormerLinks(doc.Nodes)
	addDisagreements(doc.Nodes, results)
	mergeSharedReasons(doc.Nodes)
	slices.SortStableFunc(doc.Nodes, func(a, b NodeStatus) int {
		return strings.Compare(a.Name+"\x00"+a.ID, b.Name+"\x00"+b.ID)
	})

	doc.Verdict = verdictOf(doc.Nodes)
	if verdict, found := explainByOutage(doc.Nodes); found {
		doc.Verdict = verdict
	}
	if h.cfg.Node.Internal().Unlinked() {
		if doc.Verdict.Level == "green" {
			doc.Verdict.Text = "This node is healthy"
		}
		// "nines wait" recognizes this sentence.
		doc.Verdict.Text += ". Without links, it cannot see the other nodes, their sockets or their logs"
	}
	return doc
}

// dropFormerLinks removes the links to processes that have left, restarted or been forgotten. A
// node keeps such a link for a day, in case the process returns.
func dropFormerLinks(nodes []NodeStatus) {
	listed := map[string]bool{}
	for _, n := range nodes {
		listed[n.ID] = true
	}
	for i := range nodes {
		nodes[i].Links = slices.DeleteFunc(nodes[i].Links, func(l Link) bool { return !l.Up && !listed[l.Peer] })
	}
}

// merge adds a node's own report to n, or records why there is none.
func (n *NodeStatus) merge(a nodeResult[report]) {
	if a.Value == nil {
		n.Error = a.Error
		return
	}

	n.LogLevel = a.Value.LogLevel
	n.Ready = &a.Value.Ready
	n.Links = a.Value.Links
	if a.Value.Cards != nil {
		n.Cards = a.Value.Cards
	}

	for _, r := range a.Value.Reasons {
		if !slices.Contains(n.Reasons, r) {
			n.add(r)
		}
	}
	if level := n.worstLevel(); rank[level] > rank[n.Level] {
		n.Level = level
	}
}

// worstLevel returns the worst level among the node's reasons and cards.
func (n *NodeStatus) worstLevel() string {
	level := "green"
	for _, c := range n.Cards {
		if rank[c.Level] > rank[level] {
			level = c.Level
		}
	}
	for _, r := range n.Reasons {
		if rank[r.Level] > rank[level] {
			level = r.Level
		}
	}
	return level
}

func (n *NodeStatus) add(r Reason) {
	n.Reasons = append(n.Reasons, r)
	if rank[r.Level] > rank[n.Level] {
		n.Level = r.Level
	}
}

var rank = map[string]int{"green": 0, "amber": 1, "red": 2}

// nodeStatusOf converts the cluster's status of a member, and redacts its reasons.
func nodeStatusOf(m cluster.MemberStatus, redact redactor) NodeStatus {
	out := NodeStatus{
		ID:            m.Member.ID,
		Name:          m.Member.Name,
		Addr:          m.Member.Addr,
		Zone:          m.Member.Zone,
		Version:       m.Member.Version,
		SchemaVersion: m.Member.Schema,
		State:         fmt.Sprint(m.Member.State),
		Level:         "green",
		Started:       m.Member.Started,
		LastSeen:      m.Member.LastSeen,
		ClockOffset:   m.Member.ClockOffset.Seconds(),
		Draining:      m.Member.Draining,
		Tags:          m.Member.Tags,
		Cards:         []CardStatus{},
		Reasons:       []Reason{},
	}

	for _, r := range m.Reasons {
		if r.Code == cluster.CodeStarting { // The node is not ready, but nothing has failed.
			r.Level = cluster.Amber
		}
		if r.Code == cluster.CodeDraining {
			r.Remedy = "restart its process to return it to service"
		}
		out.add(Reason{r.Code, r.Level.String(), redact.text(r.Text), redact.text(r.Remedy)})
	}
	return out
}

func (h *Handler) serveStatus(w http.ResponseWriter, r *http.Request) {
	sendJSON(w, h.forPage(h.status(r.Context())))
}

// serveEvents streams the status once a second. The page falls back to polling if a proxy buffers
// the stream.
func (h *Handler) serveEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")

	out := http.NewResponseController(w)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		doc, err := h.cachedStatus(r.Context())
		if err != nil {
			return
		}
		b, err := json.Marshal(h.forPage(doc))
		if err != nil {
			return
		}

		_ = out.SetWriteDeadline(time.Now().Add(10 * time.Second))
		if _, err := fmt.Fprintf(w, "data: %s\n\n", b); err != nil || out.Flush() != nil {
			return
		}

		// End the stream, so that the server can shut down. The browser reconnects to another node.
		if h.cfg.Node.Self().Draining || inflight.Draining(r.Context()) {
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-tick.C:
		}
	}
}
