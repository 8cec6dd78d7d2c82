package jobs

import (
	"cmp"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// nodeRecord holds this process's observations of another node's heartbeats. Its times come from
// the local monotonic clock, so a jump of the database's clock evicts no live node.
type nodeRecord struct {
	// beat is the node's heartbeat counter.
	beat   int64
	since  time.Time // when this process first read that value of beat
	report *deathReport
	lapsed bool // at the last check, the lease had run out as the node itself counts it
}

// deathReport records that a node has left the cluster's view. The cluster can be wrong, for
// example in a partition, so the report counts only once the node's heartbeats have stopped too.
type deathReport struct {
	beat      int64     // the node's heartbeat counter when it left the view
	checks    int       // consecutive checks that found no new heartbeat
	lastCheck time.Time // when checks was last incremented
	doubted   bool      // see failureDetector.doubt
}

// reportChecks is the number of checks, at least half of times.fastHeartbeat apart, that confirm a
// deathReport. Counting checks instead of time leaves out the time in which this process or the
// database stalled.
const reportChecks = 8

// failureDetector decides which nodes are dead. It does no I/O. It sees each node in one of three
// states:
//
//	alive:    The node becomes reported when it leaves the cluster's view. It becomes dead when
//	          its heartbeat counter has not changed for times.lease.
//	reported: As alive, but reportChecks checks without a heartbeat also make the node dead. It
//	          becomes alive again when it rejoins the view or sends two heartbeats.
//	dead:     findDead returns the node, and the rescuer evicts it, unless it calls doubt.
//
// Silence counts against a node only while this process's own heartbeats succeed, so an outage of
// the database evicts no node.
type failureDetector struct {
	records map[string]*nodeRecord // by process ID
	members []string               // the cluster's last view
}

// findDead updates the records from the rows of the other nodes and from the cluster's view, alive,
// which is nil if there is none. own is this process's lease. It returns the dead nodes, and
// whether a report is being checked, in which case the caller should call again soon.
func (d *failureDetector) findDead(nodes []store.Node, alive []string, own lease, t times, now time.Time) (dead []store.Node, unconfirmed bool) {
	records := make(map[string]*nodeRecord, len(nodes))
	for _, n := range nodes {
		rec := cmp.Or(d.records[n.ID], &nodeRecord{beat: n.Beat, since: now})
		records[n.ID] = rec

		switch {
		case alive == nil || slices.Contains(alive, n.Name):
			rec.report = nil
		case slices.Contains(d.members, n.Name):
			rec.report = &deathReport{beat: n.Beat}
		case rec.report != nil && n.Beat > rec.report.beat+1:
			// A single heartbeat proves nothing, because it may have been in flight during the
			// crash.
			rec.report = nil
		case rec.report != nil && n.Beat != rec.beat:
			rec.report.checks = 0
		}

		if n.Beat != rec.beat {
			rec.beat = n.Beat
			rec.since = now
		}

		if now.Sub(own.renewed) > t.heartbeatTimeout() {
			continue // this process cannot write either, so the database may be at fault
		}

		silence := min(now.Sub(rec.since), now.Sub(own.steadySince))
		expired := silence >= t.lease
		rec.lapsed = silence >= t.lease-t.leaseMargin
		// After a database failure, the other node may still be reconnecting.
		if p := rec.report; p != nil && now.Sub(own.lastFailure) > t.heartbeatTimeout() {
			unconfirmed = true
			if now.Sub(p.lastCheck) >= t.fastHeartbeat/2 {
				p.checks++
				p.lastCheck = now
			}
			outwaited := p.doubted && rec.lapsed
			expired = expired || p.checks >= reportChecks || outwaited
		}

		if expired {
			dead = append(dead, n)
		}
	}

	d.records = records
	d.members = alive
	return dead, unconfirmed
}

// onlyReported reports whether a node that findDead has returned still has its lease, so that only
// the cluster's report counts against it.
func (d *failureDetector) onlyReported(id string) bool { return !d.records[id].lapsed }

// doubt starts the checks of a reported node over, although findDead has returned it. They end
// early if its lease does.
func (d *failureDetector) doubt(id string) {
	report := d.records[id].report
	report.checks = 0
	report.doubted = true
}
