package cluster

import (
	"net/netip"
	"slices"
	"time"

	"github.com/nines-go/nines/cluster/internal/sqllink"
)

const (
	pingInterval  = 2 * time.Second
	pingBatchSize = 4
)

// maxPongAge returns the time within which a member with working UDP has responded to a ping. That
// is three rounds through a cluster of the given size.
func maxPongAge(members int) time.Duration {
	return 3 * pingInterval * time.Duration(max(1, (members+pingBatchSize-1)/pingBatchSize))
}

// ping sends several UDP pings to addr, and one through the table of SQLLinks, so that a member
// does not fail before its link has moved there. handlePong receives the responses.
func (d *detector) ping(addr string) {
	for range pingCopies {
		d.transport.Ping(addr)
	}
	if to, err := netip.ParseAddrPort(addr); err == nil && d.sql != nil {
		d.transport.PingAddr(sqllink.Addr(to))
	}
}

// pingNextBatch pings the next few members in ID order, to test whether UDP works. The batches keep
// a node's traffic from growing with the cluster.
func (d *detector) pingNextBatch() {
	d.roster.mu.Lock()
	var ids []string
	for id, e := range d.roster.table.All() {
		if e.InView && id != d.roster.id && e.Addr != "" {
			ids = append(ids, id)
		}
	}

	slices.Sort(ids)
	first := 0
	for first < len(ids) && ids[first] <= d.lastPinged {
		first++
	}

	var addrs []string
	for i := range min(pingBatchSize, len(ids)) {
		id := ids[(first+i)%len(ids)]
		d.lastPinged = id
		addrs = append(addrs, d.roster.table.Get(id).Addr)
	}
	d.roster.mu.Unlock()

	for _, a := range addrs {
		d.transport.Ping(a)
	}
}

// handlePong records the response to a ping. From a member without a link, a response refutes its
// death. If such a member is down and has not responded recently, it is dialed at once.
func (d *detector) handlePong(from string) {
	d.roster.mu.Lock()
	now := time.Now()
	e := d.roster.table.Get(from)
	last, _ := d.roster.control.LastPong(from)
	d.roster.control.Pong(from, now)
	d.roster.mu.Unlock()

	if e.ID == "" || e.Linked {
		return
	}

	d.roster.refute(from)
	if e.Down() && last.Before(now.Add(-pingInterval)) {
		d.redial(from, now.Add(-d.timeout))
		d.roster.dialAfterReturn()
	}
}

// respondsToPings reports whether a member has responded to a ping recently. If so, gossip does not
// fall back to TCP when a probe is lost. Each fallback costs a handshake, which would add load to a
// machine whose datagrams are late because it is busy.
func (r *roster) respondsToPings(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.control.LastPong(id)
	return ok && time.Since(at) < maxPongAge(r.table.Len())
}
