package cluster

import (
	"encoding/json"
	"time"

	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
)

// A member that nobody hears is given up after a second or so, without waiting for gossip. Each process counts how long every other one has been
// silent: on the link, and in datagrams. One that begins to be silent is sent datagrams that it would answer; then those that do not find it
// silent themselves are asked. It is failed when nobody hears it. And whoever was heard a moment ago is not failed, whatever gossip says: a network that
// loses a third of what is sent makes gossip wrong now and then, and now and then makes links silent for a second.
//
// Silence is counted tick by tick, and a tick that is late counts for three at most: what this process did not hear because it did not run
// is no evidence.

const quietPings = 3

// hearing is a question about processes that the sender does not hear, or the answer to one.
type hearing struct {
	Ask   []string       `json:",omitempty"`
	Quiet map[string]int `json:",omitempty"` // ms without a sign of life
}

// listen is one tick.
func (n *Node) listen(elapsed time.Duration) {
	if n.cfg.Single || !n.isRunning() {
		return
	}
	n.mu.Lock()
	ping, ask := n.table.Observe(elapsed, n.lives)
	addrs := n.addrsLocked(ping)
	n.mu.Unlock()
	n.pingThem(addrs)
	for peer, ids := range ask {
		n.tellHearing(peer, hearing{Ask: ids})
	}
}

// lives counts the signs of life of a process.
func (n *Node) lives(id string) uint64 { return n.mesh.Reads(id) + n.wire.Received(id) }

func (n *Node) addrsLocked(ids []string) (addrs []string) {
	for _, id := range ids {
		if e := n.table.Get(id); e.Addr != "" {
			addrs = append(addrs, e.Addr)
		}
	}
	return addrs
}

func (n *Node) pingThem(addrs []string) {
	for _, addr := range addrs {
		for range quietPings {
			n.wire.Ping(addr)
		}
	}
}

func (n *Node) tellHearing(peer string, h hearing) {
	b, err := json.Marshal(h)
	if err != nil {
		return
	}
	n.respond(peer, link.Control, controlEnvelope(kindHear, 0), b)
}

// hearing takes a peer's question or answer.
func (n *Node) hearing(from string, h hearing) {
	if len(h.Ask) > 0 {
		n.mu.Lock()
		quiet := n.table.Silence(h.Ask[:min(len(h.Ask), maxTellIDs)])
		addrs := n.addrsLocked(h.Ask)
		n.mu.Unlock()
		n.pingThem(addrs) // for the next answer
		n.tellHearing(from, hearing{Quiet: quiet})
	}
	if len(h.Quiet) > 0 {
		n.update(func(t *membership.Table, now time.Time) { t.ReportSilence(from, h.Quiet) })
	}
}
