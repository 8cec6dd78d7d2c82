package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
)

// The topics on which consoles ask each other.
const (
	statusTopic = "nines.console.status"
	actionTopic = "nines.console.action"
)

// report is the state that a node sends to other consoles.
type report struct {
	Cards    []CardStatus      `json:"cards"`
	Reasons  []Reason          `json:"reasons"` // about itself
	Sees     map[string]string `json:"sees"`    // the states of the others
	Ready    bool              `json:"ready"`
	LogLevel string            `json:"log_level,omitempty"`
	Links    []Link            `json:"links,omitempty"`
}

// local runs this node's checks and reads its figures.
func (h *Handler) local(ctx context.Context, full bool) []CardStatus {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cards := make([]CardStatus, len(h.cfg.Cards))
	hide := h.hider()
	var wg sync.WaitGroup
	for i, c := range h.cfg.Cards {
		wg.Go(func() {
			out := CardStatus{Name: c.Name, Level: "green", Stats: json.RawMessage("null"), readiness: Required}
			if h.passed[i].Load() {
				out.readiness = c.Readiness
			}
			began := time.Now()
			err := h.safely("card "+c.Name, func() error {
				if c.Stats != nil && full {
					out.Stats = hide.json(encode(c.Stats()))
				}
				if c.Check != nil && (full || out.readiness != Advisory) {
					return c.Check(ctx)
				}
				return nil
			})
			if err != nil {
				out.Level, out.Error, out.Remedy = judge(err)
				out.Error, out.Remedy = hide.text(out.Error), hide.text(out.Remedy)
			}
			if out.Level != "red" {
				if h.passed[i].Swap(true) && h.failing[i].Load() != nil {
					h.recovered[i].Store(&began)
				}
				h.failing[i].Store(nil)
				if c.Readiness == Compared {
					out.recovered = *h.recovered[i].Load()
				}
			} else {
				h.failing[i].CompareAndSwap(nil, &began)
				out.failingSince = *cmp.Or(h.failing[i].Load(), &began)
			}
			for _, a := range c.Actions {
				out.Actions = append(out.Actions, ActionInfo{a.Name, a.Every, a.Ask})
			}
			cards[i] = out
		})
	}
	wg.Wait()
	return cards
}

// panicked is what a card's or an action's panic becomes: a page must not end the program that it is to show.
type panicked struct{ text string }

func (p *panicked) Error() string { return p.text }
func (p *panicked) Remedy() string {
	return "find the stack in the log of that node, and fix the program"
}

// safely runs the program's own code.
func (h *Handler) safely(what string, fn func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			h.log.Error("console card or action panicked", "part", what, "panic", v, "stack", string(debug.Stack()))
			err = &panicked{fmt.Sprintf("panicked: %v", v)}
		}
	}()
	return fn()
}

// judge reads what a Check's error says of itself.
func judge(err error) (level, text, remedy string) {
	level = "red"
	var w interface{ Warning() bool }
	if errors.As(err, &w) && w.Warning() {
		level = "amber"
	}
	var r interface{ Remedy() string }
	if errors.As(err, &r) {
		remedy = r.Remedy()
	}
	return level, err.Error(), remedy
}

func (h *Handler) answerStatus(ctx context.Context, _ string, _ struct{}) (report, error) {
	return h.report(ctx), nil
}

func (h *Handler) report(ctx context.Context) report {
	n, hide := h.cfg.Node, h.hider()
	checks := h.checks(ctx, true)
	out := report{Cards: checks[1:], Reasons: []Reason{}, Sees: map[string]string{}}
	for _, m := range n.Status().Members {
		if m.Member.ID == n.ID() {
			out.Reasons = member(m, hide).Reasons
		} else {
			out.Sees[m.Member.ID] = string(m.Member.State)
		}
	}
	for _, p := range n.Stats().Peers {
		out.Links = append(out.Links, Link{Peer: p.ID, Up: p.Up, RTT: p.RTT.Seconds()})
	}
	if h.cfg.Logs != nil {
		out.LogLevel = h.cfg.Logs.Level().String()
	}
	out.Ready = h.isReady(ctx, checks)
	return out
}

// shared is a status that several viewers of the same moment share.
type shared struct {
	mu      sync.Mutex
	flight  chan struct{} // closed when doc is there
	doc     Status
	made    time.Time
	pending bool
}

const freshFor = 400 * time.Millisecond

// recent is status, at most freshFor old.
func (h *Handler) recent(ctx context.Context) (Status, error) {
	s := &h.doc
	for {
		s.mu.Lock()
		if time.Since(s.made) < freshFor {
			defer s.mu.Unlock()
			return s.doc, nil
		}
		if !s.pending {
			s.pending, s.flight = true, make(chan struct{})
			s.mu.Unlock()
			doc := h.status(context.WithoutCancel(ctx)) // others wait for it
			s.mu.Lock()
			s.doc, s.made, s.pending = doc, time.Now(), false
			close(s.flight)
			s.mu.Unlock()
			return doc, nil
		}
		flight := s.flight
		s.mu.Unlock()
		select {
		case <-flight:
		case <-ctx.Done():
			return Status{}, context.Cause(ctx)
		}
	}
}

// status asks every node about itself and puts that beside what this node knows of the members.
func (h *Handler) status(ctx context.Context) Status {
	n := h.cfg.Node
	answers := map[string]answer[report]{}
	var own report
	var wg sync.WaitGroup
	wg.Go(func() { own = h.report(ctx) })
	wg.Go(func() {
		if len(n.Alive()) > 1 {
			answers = ask[report](ctx, n, "", statusTopic, struct{}{})
		}
	})
	wg.Wait()

	self, hide := n.ID(), h.hider()
	answers[self] = answer[report]{Value: &own}
	doc := Status{
		Schema: 1, At: time.Now(), Node: self, Nodes: []NodeStatus{}, AllowActions: h.cfg.AllowActions,
		Logs: h.cfg.Logs != nil, Settings: h.cfg.Settings != nil, Jobs: h.jobs != nil,
	}
	for _, m := range n.Status().Members {
		out := member(m, hide)
		out.Self = m.Member.ID == self
		if a, asked := answers[m.Member.ID]; asked {
			out.take(a)
		}
		doc.Nodes = append(doc.Nodes, out)
	}
	disagree(doc.Nodes, answers)
	gather(doc.Nodes)
	slices.SortStableFunc(doc.Nodes, func(a, b NodeStatus) int {
		return strings.Compare(a.Name+"\x00"+a.ID, b.Name+"\x00"+b.ID)
	})
	doc.Verdict = conclude(doc.Nodes)
	return doc
}

// take puts what a node says of itself beside what is known of it here.
func (n *NodeStatus) take(a answer[report]) {
	if a.Value == nil {
		n.Error = a.Error
		return
	}
	n.LogLevel, n.Ready, n.Links = a.Value.LogLevel, &a.Value.Ready, a.Value.Links
	if a.Value.Cards != nil {
		n.Cards = a.Value.Cards
	}
	for _, r := range a.Value.Reasons {
		if !slices.Contains(n.Reasons, r) {
			n.add(r)
		}
	}
	if level := n.worst(); rank[level] > rank[n.Level] {
		n.Level = level
	}
}

// common are findings about something outside, which every node is likely to have: they stand once, with the answering node.
var common = []string{cluster.CodeUnreachable, cluster.CodeDiscovery, cluster.CodeSeed}

// subject is what a finding is about, without times and details that differ from node to node.
func subject(r Reason) string {
	about, _, _ := strings.Cut(r.Text, " since ")
	about, _, _ = strings.Cut(about, ": ")
	return r.Code + " " + about
}

// gather takes what several nodes found about the same thing from all but the answering one.
func gather(nodes []NodeStatus) {
	at := slices.IndexFunc(nodes, func(n NodeStatus) bool { return n.Self })
	if at < 0 {
		return
	}
	self := &nodes[at]
	for i := range self.Reasons {
		r := &self.Reasons[i]
		if !slices.Contains(common, r.Code) {
			continue
		}
		what := subject(*r)
		var also []string
		for j := range nodes {
			if n := &nodes[j]; j != at {
				before := len(n.Reasons)
				n.Reasons = slices.DeleteFunc(n.Reasons, func(r Reason) bool { return subject(r) == what })
				if len(n.Reasons) < before {
					also = append(also, cmp.Or(n.Name, n.ID))
					n.Level = n.worst()
				}
			}
		}
		if len(also) > 0 {
			r.Text += fmt.Sprintf(" (also reported by %s)", several(also))
		}
	}
}

// several names up to three nodes, and counts more.
func several(names []string) string {
	if len(names) > 3 {
		return fmt.Sprintf("%d other nodes", len(names))
	}
	return strings.Join(names, ", ")
}

// worst is the level of what stands with the node, and of its cards.
func (n *NodeStatus) worst() string {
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

// disagree says where a member is not seen by all as the answering node sees it: a cut, most often.
func disagree(nodes []NodeStatus, answers map[string]answer[report]) {
	names := map[string]string{}
	for _, n := range nodes {
		names[n.ID] = cmp.Or(n.Name, n.ID)
	}
	for i := range nodes {
		n := &nodes[i]
		var by []string
		state := ""
		for id, a := range answers {
			if a.Value == nil || id == n.ID {
				continue
			}
			switch sees := a.Value.Sees[n.ID]; sees {
			case "suspect", "failed", "dead":
				if n.State == "alive" || n.State == "draining" {
					by, state = append(by, names[id]), sees
				}
			}
		}
		if len(by) > 0 {
			slices.Sort(by)
			n.add(Reason{
				Code: "unlike", Level: "amber", Text: fmt.Sprintf("%s is %s according to %s", names[n.ID], state, strings.Join(by, ", ")),
				Remedy: "let every host reach every other over TCP and UDP; if the node has just rejoined, wait a second",
			})
		}
	}
}

func member(m cluster.MemberStatus, hide hider) NodeStatus {
	out := NodeStatus{
		ID: m.Member.ID, Name: m.Member.Name, Addr: m.Member.Addr, Zone: m.Member.Zone, Version: m.Member.Version, SchemaVersion: m.Member.Schema,
		State: fmt.Sprint(m.Member.State), Level: fmt.Sprint(m.Level), Started: m.Member.Started, LastSeen: m.Member.LastSeen,
		ClockOffset: m.Member.ClockOffset.Seconds(), Draining: m.Member.Draining, Tags: m.Member.Tags, Cards: []CardStatus{}, Reasons: []Reason{},
	}
	for _, r := range m.Reasons {
		out.Reasons = append(out.Reasons, Reason{r.Code, r.Level.String(), hide.text(r.Text), hide.text(r.Remedy)})
	}
	return out
}

// standing are findings that stay as long as the configuration does: any other says more.
var standing = []string{cluster.CodeKeyless, cluster.CodeAddress}

// conclude is the one line at the top: the worst that any node says, with its remedy.
func conclude(nodes []NodeStatus) Verdict {
	present, found, weight := 0, 0, 0
	worst := Verdict{Level: "green"}
	note := func(level, code, text, remedy string) {
		w := 2 * rank[level]
		if w > 0 {
			found++
		}
		if slices.Contains(standing, code) {
			w--
		}
		if w <= weight {
			return
		}
		if remedy != "" {
			text += ": " + remedy
		}
		worst, weight = Verdict{level, text}, w
	}
	for _, n := range nodes {
		name := cmp.Or(n.Name, n.ID)
		if n.State == "alive" || n.State == "suspect" || n.State == "draining" {
			present++
		}
		for _, r := range n.Reasons {
			text := r.Text
			if !strings.HasPrefix(text, name+" ") {
				text = name + ": " + text
			}
			note(r.Level, r.Code, text, r.Remedy)
		}
		for _, c := range n.Cards {
			note(c.Level, "", name+", "+c.line(), c.Remedy)
		}
		if n.Error != "" {
			note("amber", "", name+" does not respond to the console: "+n.Error, "")
		}
	}
	switch {
	case worst.Level == "green":
		worst.Text = fmt.Sprintf("%d of %d nodes are healthy", present, len(nodes))
	case found > 1:
		worst.Text += fmt.Sprintf(" (and %d more)", found-1)
	}
	return worst
}

func (h *Handler) serveStatus(w http.ResponseWriter, r *http.Request) {
	sendJSON(w, h.status(r.Context()))
}

// serveEvents streams the status once a second; the page falls back to polling where a proxy does not let the stream through.
func (h *Handler) serveEvents(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")
	out := http.NewResponseController(w)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		doc, err := h.recent(r.Context())
		if err != nil {
			return
		}
		b, err := json.Marshal(doc)
		if err != nil {
			return
		}
		_ = out.SetWriteDeadline(time.Now().Add(10 * time.Second))
		if _, err := fmt.Fprintf(w, "data: %s\n\n", b); err != nil || out.Flush() != nil {
			return
		}
		if h.cfg.Node.Self().Draining { // the browser comes back to another node, and the server can stop
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-tick.C:
		}
	}
}
