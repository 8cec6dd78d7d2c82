package cluster

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
)

const (
	pingCopies  = 3       // because datagrams may be lost
	paddingSize = 4 << 10 // as large as a handshake, so that both fail on the same paths
)

// probe is the control message with which peers compare their evidence about other members.
type probe struct {
	Ask     []string       `json:",omitempty"` // members that are silent for the sender
	Quiet   map[string]int `json:",omitempty"` // the response: milliseconds of silence
	Verify  string         `json:",omitempty"` // a member that refuses the sender's dials
	Running string         `json:",omitempty"` // the response, sent only if that member runs
	Absent  bool           `json:",omitempty"` // the sender has marked the receiver as failed
	Padding string         `json:",omitempty"` // ignored; it makes the message larger than a packet
}

// detect runs one tick of failure detection.
func (n *Node) detect(elapsed time.Duration) {
	n.mu.Lock()
	ping, ask := n.table.Observe(time.Now(), elapsed, n.activity)
	n.watchLocked()
	n.mu.Unlock()
	for _, id := range ping {
		n.ping(n.peer(id).Addr)
	}
	for peer, ids := range ask {
		n.sendProbe(peer, probe{Ask: ids})
	}
}

// watchLocked sets the heartbeat rate of each link.
func (n *Node) watchLocked() {
	for id, e := range n.table.All() {
		n.mesh.Relax(id, !e.Watched)
	}
}

func (n *Node) activity(id string) (a membership.Activity) {
	a.Reads, a.Responses, a.Overdue = n.mesh.Activity(id)
	a.Datagrams = n.wire.Received(id)
	return a
}

func (n *Node) ping(addr string) {
	for range pingCopies {
		n.wire.Ping(addr)
	}
}

// pong handles the response to a ping.
func (n *Node) pong(from string) {
	n.mu.Lock()
	now := time.Now()
	e, last := n.table.Get(from), n.pongs[from]
	if e.ID != "" || n.rows.listed[from] {
		n.pongs[from] = now
	}
	n.mu.Unlock()
	if e.ID == "" || e.Linked {
		return
	}
	n.refute(from)
	if e.Down() && last.Before(now.Add(-pingEvery)) {
		n.redial(from, now.Add(-n.timings().reach))
		n.isBack()
	}
}

func (n *Node) sendProbe(peer string, p probe) {
	b, _ := json.Marshal(p) // strings and numbers always encode
	n.respond(peer, link.Control, controlEnvelope(kindProbe, 0), b)
}

func (n *Node) handleProbe(from string, p probe) {
	n.mu.Lock()
	var quiet map[string]int
	var untested []string
	if ids := p.Ask[:min(len(p.Ask), maxTellIDs)]; len(ids) > 0 {
		quiet, untested = n.table.Silence(ids), n.table.TestLinks(ids, time.Now())
		n.watchLocked()
	}
	n.table.ReportSilence(from, p.Quiet)
	n.mu.Unlock()
	if len(quiet) > 0 {
		n.sendProbe(from, probe{Quiet: quiet})
	}
	// A path that loses only large packets stalls a link when it first carries one. Without this
	// test, the nodes would notice such a fault one after another.
	for _, id := range untested {
		n.sendProbe(id, probe{Padding: strings.Repeat(" ", paddingSize)})
	}
	if p.Absent {
		n.losses.absences.Add(1)
	}
	if p.Verify != "" {
		n.witness(from, p.Verify)
	}
	if p.Running != "" {
		n.refute(p.Running)
	}
}

// groupReport is a datagram that tells a member without a link how many nodes work together with
// the sender. From it, the member learns whether the fault is its own.
type groupReport struct {
	ID   string
	Size int
}

func (n *Node) sendGroupReports() {
	n.mu.Lock()
	report := groupReport{n.id, n.table.GroupSize()}
	var to []memberlist.Address
	for id, e := range n.table.All() {
		if id != n.id && !e.Linked && !e.Left && !e.Dead && !e.Forgotten && e.Addr != "" {
			to = append(to, memberlist.Address{Addr: e.Addr, Name: id})
		}
	}
	n.mu.Unlock()
	for _, addr := range to {
		b, _ := json.Marshal(report)
		_ = n.gossip.SendToAddress(addr, b) // the report is repeated
	}
}

func (n *Node) handleGroupReport(b []byte) {
	var r groupReport
	if json.Unmarshal(b, &r) == nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.table.ReportGroup(r.ID, r.Size, time.Now())
	}
}
