package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Self returns this node as a Member.
func (n *Node) Self() Member {
	n.mu.Lock()
	defer n.mu.Unlock()
	return member(n.table, n.table.Get(n.id), time.Now())
}

// Members returns all known members, oldest first, including those that ended in the last 24 hours.
func (n *Node) Members() []Member {
	n.measure()
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	var members []Member
	for _, e := range n.table.All() {
		if e.State != "" && !e.OnlyReported() {
			members = append(members, member(n.table, e, now))
		}
	}
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	return members
}

// Status returns the health of the cluster as this node sees it. It omits members that have left or
// were replaced or forgotten. Problems with discovery are listed under this node.
func (n *Node) Status() Status { return n.judged(n.status()) }

func (n *Node) status() Status {
	n.measure()
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	n.lookLocked()
	var s Status
	replaced := n.table.Replaced()
	within := pongWithin(n.table.Len())
	for _, e := range n.table.All() {
		neverMet := e.Info == nil && !e.InView && (e.Dead || !e.InGossip)
		if e.State == "" || e.Left || e.Forgotten || replaced[e.ID] || neverMet {
			continue
		}
		m := MemberStatus{Member: member(n.table, e, now)}
		if e.ID == n.id {
			m.Reasons = n.ownReasonsLocked(now)
		} else {
			m.Reasons = about(n.table, e, now)
			if at, ok := n.pongs[e.ID]; e.Relay == "" && e.InView && e.Linked && now.Sub(e.First) > within && (!ok || now.Sub(at) > within) {
				m.Reasons = append(m.Reasons, Reason{Code: CodeDatagrams, Level: Amber, Text: m.Member.Name + " responds on TCP but not on UDP",
					Remedy: "open its port for UDP too, so that failures are detected quickly"})
			}
		}
		sortReasons(m.Reasons)
		m.Level = worst(m.Reasons)
		s.Members = append(s.Members, m)
		s.Reasons = append(s.Reasons, m.Reasons...)
	}
	s.Flags = n.flagsLocked()
	slices.SortFunc(s.Members, func(a, b MemberStatus) int { return strings.Compare(a.Member.ID, b.Member.ID) })
	sortReasons(s.Reasons)
	s.Level = worst(s.Reasons)
	return s
}

// ownReasonsLocked is what this node has to say about itself and about discovery.
func (n *Node) ownReasonsLocked(now time.Time) (reasons []Reason) {
	add := func(level Level, notReady bool, code, text, remedy string) {
		reasons = append(reasons, Reason{Code: code, Text: text, Remedy: remedy, Level: level, NotReady: notReady})
	}
	if !n.table.Settled() {
		add(Red, true, CodeStarting, "this node is looking for the others", "wait: it takes at most 1.5 s after Run")
	} else if !n.tried && !n.cfg.Single {
		add(Red, true, CodeStarting, "this node has not yet contacted every node in discovery", "wait: it takes at most 5 s after Run")
	}
	if n.peak < n.cfg.MinMembers {
		add(Red, true, CodeMinMembers,
			fmt.Sprintf("this node waits for %d members and has seen %d", n.cfg.MinMembers, n.peak),
			"start more nodes, or lower MinMembers")
	}
	if n.paused {
		add(Red, true, CodePaused, "this process was paused and no peer has acknowledged it since", "wait; if this persists, check that peers can reach this node's port")
	}
	if n.self.Draining {
		add(Amber, true, CodeDraining, "this node is draining", "send new work to the others")
	}
	if n.trouble != nil {
		add(Amber, false, CodeDiscovery, fmt.Sprintf("discovery fails: %v", n.trouble), "check the database or the name server; current members stay connected")
	}
	if !n.cfg.Single && n.cfg.InsecureNoKeys {
		add(Amber, false, CodeKeyless, "this node runs without keys: anyone who reaches its port can join", "set Keys")
	}
	if nobodySchedules(n.table) {
		add(Amber, false, CodeNobodyLeads, "no member is a candidate for leadership: jobs are not scheduled", "set NonCandidate to false on at least one node")
	}
	if n.warning != "" {
		add(Amber, false, CodeAddress, n.warning, "set AdvertiseAddr")
	}
	if n.table.Outnumbered(now) {
		add(Red, true, CodeIsolated, "this node cannot exchange data with a larger group of running members",
			"check the firewall, proxy and MTU of this host for the cluster's TCP port")
	}
	evictions := 0
	for _, e := range n.table.All() {
		if e.Down() && now.Sub(e.Evicted) < 2*maxRetry { // each attempt to join confirms it
			evictions++
		}
	}
	if evictions > 0 {
		add(Red, evictions >= n.table.GroupSize(), CodeEvicted,
			fmt.Sprintf("this node was evicted by %d of its peers, which run an earlier release", evictions),
			"upgrade those peers, or restart this node")
	}
	return slices.Concat(reasons, n.seedReasonsLocked(now), n.rowReasonsLocked(now))
}

// measure copies the clock offsets, and who relays, from the links.
func (n *Node) measure() {
	if n.cfg.Single || !n.isRunning() {
		return
	}
	ids := n.peers()
	for _, id := range ids {
		offset, _, ok := n.mesh.Offset(id)
		via := n.mesh.Via(id)
		n.mu.Lock()
		n.table.SetPath(id, via, offset, ok)
		n.mu.Unlock()
	}
}

// Check returns nil if the status is green, and a *CheckError otherwise. The node should keep
// serving if the Warning method of that error returns true. After Run has ended, Check returns
// ErrClosed.
func (n *Node) Check(ctx context.Context) error {
	if n.life.Closed() {
		return ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return context.Cause(ctx)
	}
	s := n.Status()
	if len(s.Reasons) == 0 {
		return nil
	}
	return &CheckError{Reasons: s.Reasons}
}

// WaitReady blocks until Check reports nothing worse than a warning, ctx ends or the node is
// closed.
func (n *Node) WaitReady(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	defer n.Notify(changed)()
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for {
		err := n.Check(ctx)
		if ce, ok := err.(*CheckError); err == nil || ok && ce.Warning() {
			return nil
		} else if !ok {
			return err
		}
		select {
		case <-changed:
		case <-again.C:
		case <-n.ended:
			return ErrClosed
		case <-n.life.Done():
			return ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// Stats holds the counters and gauges of a Node.
type Stats struct {
	ID, Addr      string
	Alive         int
	Suspect       int // members of Alive that are suspect
	Failed        int
	Links         int    // links that are up
	HealthScore   int    // of gossip: 0 is healthy, higher means that this process misses its deadlines
	Pauses        int64  // of this process
	Handled       uint64 // messages given to handlers
	Waiting       int    // messages that wait for handlers
	Unhandled     uint64 // messages dropped because their topic had no handler
	Refused       uint64 // unauthenticated connections and datagrams
	TurnedAway    uint64 // of them, connections dropped because there were too many
	Forged        uint64 // of them, datagrams: forged, replayed, of another cluster, or noise
	Sent          uint64 // messages and responses sent
	Received      uint64 // messages and responses received
	SentBytes     uint64
	ReceivedBytes uint64
	RepeatedBytes uint64 // sent again after a reconnection
	Retained      int    // bytes that peers have not acknowledged
	Backpressure  uint64 // posts that were refused or had to wait
	Reconnections uint64

	Events map[string]uint64 // what happened to other members, by kind of Event
	Peers  []PeerStats       // those with a link, ascending
}

// PeerStats holds the metrics of the link to one peer.
type PeerStats struct {
	ID            string
	Up            bool
	SentBytes     uint64
	ReceivedBytes uint64
	Retained      int           // bytes that it has not acknowledged: the queue to it
	Backpressure  uint64        // posts that were refused or had to wait
	RTT           time.Duration // the shortest recent round trip; 0 until measured
}

// Stats returns the current metrics.
func (n *Node) Stats() Stats {
	n.mu.Lock()
	s := Stats{ID: n.id, Addr: n.addr, Pauses: n.pause.count.Load()}
	for _, e := range n.table.All() {
		switch {
		case e.InView:
			s.Alive++
			if e.State == FateSuspect {
				s.Suspect++
			}
		case e.State == FateFailed:
			s.Failed++
		}
	}
	n.mu.Unlock()
	in := n.inbox.Stats()
	s.Handled, s.Waiting, s.Unhandled = in.Handled, in.Waiting, in.Dropped
	s.Sent, s.Received, s.Events = n.sent.Load(), n.received.Load(), n.events.counted()
	if n.cfg.Single || !n.isRunning() {
		return s
	}
	w := n.wire.Stats() // set before running was closed, and not changed since
	s.Refused, s.TurnedAway, s.Forged = w.Refused, w.TurnedAway, w.Forged
	s.HealthScore = n.gossip.GetHealthScore()
	for id, p := range n.mesh.Stats().Peers {
		s.Peers = append(s.Peers, PeerStats{
			ID: id, Up: p.Up, SentBytes: p.SentBytes, ReceivedBytes: p.RecvBytes, Retained: p.Retained, Backpressure: p.Backpressure, RTT: p.RTT,
		})
		if p.Up {
			s.Links++
		}
		s.SentBytes += p.SentBytes
		s.ReceivedBytes += p.RecvBytes
		s.RepeatedBytes += p.RepeatedBytes
		s.Retained += p.Retained
		s.Backpressure += p.Backpressure
		if p.Connections > 1 {
			s.Reconnections += p.Connections - 1
		}
	}
	slices.SortFunc(s.Peers, func(a, b PeerStats) int { return strings.Compare(a.ID, b.ID) })
	return s
}
