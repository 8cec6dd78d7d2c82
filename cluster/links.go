package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"time"

	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/transport"
)

// newMesh creates the links and connects their events to the member table.
func (n *Node) newMesh() (*link.Mesh, error) {
	return link.New(link.Config{
		Self: n.ID(), Cluster: n.cfg.ClusterName, Logger: n.log, Retain: n.retain,
		Compress: n.cfg.Compress, Protocol: n.protocol,
		Dial: n.dialLink, Relay: n.relay, Keep: n.wire.Trusts,
		OnFrame: n.frame, Taker: n.intake,
		Included: func(id string) bool {
			n.update(func(t *membership.Table, now time.Time) { t.Handshake(id, now) })
			return !n.peer(id).Excluded
		},
		OnAbsence: func() { n.losses.absences.Add(1) },
		OnUp: func(id string) {
			n.meetings.up(id)
			n.update(func(t *membership.Table, now time.Time) { t.LinkUp(id, now) })
			n.isBack()
			n.tellPeer(id)
		},
		OnDown: func(id string) {
			n.meetings.down(id)
			n.update(func(t *membership.Table, now time.Time) { t.LinkDown(id, now) })
		},
		OnDead:    func(id string) { n.verifyDeath(id, causeRefused) },
		OnReset:   func(id string, next uint64) { n.calls.failBefore(id, next, ErrNoMember) },
		OnLoss:    n.reportLoss,
		OnGivenUp: func(id string) { n.calls.fail(id, ErrNoMember) },
		OnEvicted: n.evicted,
	})
}

func (n *Node) dialLink(ctx context.Context, id string) (net.Conn, error) {
	n.mu.Lock()
	addr, superseded := n.table.Get(id).Addr, n.table.Superseded(id)
	n.mu.Unlock()
	if addr == "" || superseded || addr == n.Addr() {
		return nil, errors.New("its address is not known")
	}
	return n.wire.Dial(ctx, addr, transport.KindLink)
}

// adjustLinkLocked applies a member's new state to its link. It runs under the same lock as the
// change, so that it cannot end the session of a member that has returned since.
func (n *Node) adjustLinkLocked(id string) {
	e := n.table.Get(id)
	switch {
	case e.ID == "":
		n.mesh.Remove(id)
		n.wire.Forget(id)
	case e.Left:
		n.mesh.Shut(id) // the worker ends the link
	case e.Forgotten:
		n.mesh.Disconnect(id)
	case e.Dead:
		n.mesh.Drop(id)
	case e.Failed:
		n.mesh.Redial(id, time.Time{})
		n.mesh.GiveUp(id)
		// The member may not notice a short separation by itself. If the queue is full, the next
		// handshake tells it instead.
		b, _ := json.Marshal(probe{Absent: true})
		_ = n.mesh.TryPost(id, laneControl, controlEnvelope(kindProbe, 0), b)
	default:
		n.mesh.Connect(id)
	}
	if e.Left || e.Dead {
		n.calls.fail(id, ErrNoMember)
	}
}

// redial connects at once to a known process that has responded since the given time.
func (n *Node) redial(id string, since time.Time) {
	if e := n.peer(id); e.ID != "" && !e.Linked && !e.Left {
		n.refute(id)
		n.mesh.Redial(id, since)
	}
}

// redialAll retries every member that is down. After one member has returned, the others may be
// reachable too, directly or through it.
func (n *Node) redialAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, e := range n.table.All() {
		if e.Down() && !e.Forgotten {
			n.mesh.Redial(id, time.Now().Add(-n.timings().reach))
		}
	}
}

// evicted records that a peer of an earlier release refuses this node's ID permanently.
func (n *Node) evicted(by string) {
	if n.life.Closed() {
		return // peers also refuse a node that has left
	}
	if n.peer(by).Evicted.IsZero() {
		n.log.Warn("a peer of an earlier release has evicted this node; restart either of them", "peer", by)
	}
	n.update(func(t *membership.Table, now time.Time) { t.ReportEviction(by, now) })
	n.calls.fail(by, ErrNoMember)
}
