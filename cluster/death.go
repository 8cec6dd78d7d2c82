package cluster

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"time"

	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
)

const (
	causeRefused  = "its connection was reset and its port refuses"
	causeReported = "a peer has seen its connection reset and its port refuse"

	refuteTimeout = 25 * time.Millisecond // in addition to three round trips
	maxWitnesses  = 2
)

// verifyDeath marks a member as dead unless it or a witness responds in time. Refused dials alone
// prove nothing, because proxies and firewalls also refuse dials to running processes.
func (n *Node) verifyDeath(id, cause string) {
	n.mu.Lock()
	doubted := n.table.Doubt(id, time.Now())
	addr, witnesses := n.table.Get(id).Addr, n.table.Witnesses(id)
	n.mu.Unlock()
	if !doubted {
		return
	}
	n.ping(addr)
	rand.Shuffle(len(witnesses), func(i, j int) { witnesses[i], witnesses[j] = witnesses[j], witnesses[i] })
	for _, peer := range witnesses[:min(len(witnesses), maxWitnesses)] {
		n.sendProbe(peer, probe{Verify: id})
	}
	_, rtt, _ := n.mesh.Offset(id)
	n.spawn(func() {
		// Several short waits give the readers a turn even if this process is short of CPU time.
		const steps = 5
		for range steps {
			select {
			case <-time.After((refuteTimeout + 3*rtt) / steps):
			case <-n.runCtx.Done():
				return
			}
		}
		dead := false
		n.update(func(t *membership.Table, now time.Time) { dead = t.Conclude(id, cause, now) })
		if dead && cause == causeRefused {
			n.announceDeath(id)
		}
	})
}

// witness tells a peer if a member responds to this node. It needs a new round trip, because the
// link to a process that has just crashed still appears to be up.
func (n *Node) witness(peer, id string) {
	if !n.mesh.Up(id) {
		return
	}
	n.spawn(func() {
		ctx, cancel := context.WithTimeout(n.runCtx, n.timings().reach)
		defer cancel()
		info := n.peer(n.ID()).Info // the one control message that every release acknowledges
		if _, err := n.roundTrip(ctx, id, laneControl, kindInfo, "", info.Encode()); err == nil {
			n.sendProbe(peer, probe{Running: id})
		}
	})
}

func (n *Node) refute(id string) {
	n.update(func(t *membership.Table, now time.Time) { t.Refute(id, now) })
}

// announceDeath reports a death to the peers, except those that would treat it as final.
func (n *Node) announceDeath(dead string) {
	b, _ := json.Marshal([]string{dead})
	for _, id := range n.peers() {
		if n.mesh.Has(id, link.FeatureSessions) {
			n.respond(id, link.Control, controlEnvelope(kindDead, 0), b)
		}
	}
}

// deathsReported handles the deaths that a peer has reported.
func (n *Node) deathsReported(ids []string) {
	for _, id := range ids {
		if n.peer(id).ID != "" {
			n.verifyDeath(id, causeReported)
		} else if isID(id) {
			n.update(func(t *membership.Table, now time.Time) {
				if t.Get(id).ID == "" {
					t.MarkDead(id, causeReported, now)
				}
			})
		}
	}
}
