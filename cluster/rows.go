package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"syscall"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/seal"
)

const (
	// rowProbation is how long a running process may need to notice an outsider in discovery and to
	// show a renewed row.
	rowProbation    = 10 * time.Second
	seedReportDelay = 5 * time.Second // how long a seed without an ID fails before that is reported
)

// discoveryRows tracks the entries of discovery that are not in the view. Rows outlive their
// processes, and the result of a dial is not authenticated, so only a row that advances proves
// life.
type discoveryRows struct {
	listed    map[string]bool        // the IDs in the last read
	read      time.Time              // when the last read began
	anonymous bool                   // discovery lists addresses without IDs
	listsSelf bool                   // some read has included this node's row
	unchecked map[string]time.Time   // when a failed read made this node refuse a process, by ID
	outsiders map[string]*outsider   // by ID
	failures  map[string]dialFailure // by address
}

// outsider is a row of discovery whose process is not in the view.
type outsider struct {
	entry      Entry
	first      time.Time // when the row was first read
	read       time.Time // when the last read began
	initial    bool      // the row was there when this node started
	recent     bool      // the row is not overdue for renewal
	validUntil time.Time // the time until which its last renewal proves that the process runs
}

// dialFailure is the last error of an address that has been failing since the given time.
type dialFailure struct {
	err     error
	since   time.Time
	seed    bool   // the entry has no ID
	initial bool   // the address has refused the credentials of this node since its start
	altKey  string // as in target
}

func newDiscoveryRows() discoveryRows {
	return discoveryRows{
		unchecked: map[string]time.Time{}, outsiders: map[string]*outsider{}, failures: map[string]dialFailure{},
	}
}

// running reports whether a recent renewal proves that the process runs.
func (o *outsider) running(now time.Time) bool { return now.Before(o.validUntil) }

// onProbation reports whether the row is too new to tell whether its process runs.
func (o *outsider) onProbation(now time.Time) bool {
	return o.recent && now.Sub(o.first) < rowProbation
}

// record updates the rows from a read of discovery that began at the given time, and reports
// renewed rows to the table. starting is set until the node has tried all seeds.
func (r *discoveryRows) record(t *membership.Table, entries []Entry, starting bool, began, now time.Time) {
	initial := starting || r.listed == nil
	r.listed, r.read = map[string]bool{}, began
	maps.DeleteFunc(r.unchecked, func(_ string, at time.Time) bool { return !at.After(began) })
	var newest time.Time // stands in for the clock of the database
	for _, e := range entries {
		r.listed[e.ID] = true
		r.anonymous = r.anonymous || !isID(e.ID)
		if !r.listsSelf && e.ID == t.Self().ID {
			r.listsSelf = true // so the processes that have missed the row will find it
			maps.DeleteFunc(r.failures, func(_ string, f dialFailure) bool { return errors.Is(f.err, errUnlisted) })
		}
		if e.LastPingAt.After(newest) {
			newest = e.LastPingAt
		}
	}
	for _, e := range entries {
		o := r.outsiders[e.ID]
		if m := t.Get(e.ID); e.ID == "" || m.InView || m.Left {
			delete(r.outsiders, e.ID)
			continue
		}
		if o == nil {
			o = &outsider{entry: e, first: now, initial: initial}
			r.outsiders[e.ID] = o
		}
		if step := e.LastPingAt.Sub(o.entry.LastPingAt); step > 0 {
			if publicAddr(e.addr(DefaultPort)) == "" {
				step = 0 // it is not of the first release, so it responds to this node's renewals
			}
			o.validUntil = now.Add(min(step+rowProbation, membership.RenewalValidity))
			t.Renewed(e.ID, o.read, now)
		}
		o.entry, o.read, o.recent = e, began, newest.Sub(e.LastPingAt) < membership.RenewalValidity
	}
	maps.DeleteFunc(r.outsiders, func(id string, _ *outsider) bool { return !r.listed[id] })
}

// rowsContested reports whether another process may be waiting for this node's row to advance, or
// the reverse. Discovery is then read and renewed every second.
func (r *registry) rowsContested() bool {
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	now := time.Now()
	if !r.keepsRowsLocked() {
		return false
	}
	for id, o := range r.roster.rows.outsiders {
		if !r.roster.table.Get(id).InView && (o.running(now) || o.onProbation(now)) {
			return true
		}
	}
	for _, e := range r.roster.table.All() {
		if e.Down() && now.Sub(e.Since) < rowProbation {
			return true
		}
	}
	return r.roster.rows.listsSelf && !r.roster.rows.listed[r.roster.id] && r.err == nil
}

// keepsRowsLocked reports whether discovery lists the processes that have registered.
func (r *registry) keepsRowsLocked() bool {
	switch r.cfg.Discovery.(type) {
	case *staticList, *dnsDiscovery:
		return false
	}
	return !r.roster.rows.anonymous
}

// recordDial records the result of an attempt to reach an entry of discovery.
func (r *registry) recordDial(res attemptResult) {
	t := res.target
	if t.entry == nil {
		return
	}
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	if res.err == nil || errors.Is(res.err, errSelf) {
		delete(r.roster.rows.failures, t.key)
		return
	}
	last := r.roster.rows.failures[t.key]
	r.roster.rows.failures[t.key] = dialFailure{
		err: res.err, since: cmp.Or(last.since, time.Now()), seed: t.entry.ID == "", altKey: t.altKey,
		initial: isAuthFailure(res.err) && (last.initial || last.err == nil && !r.roster.triedAllSeeds),
	}
}

// pruneDialFailures drops the failures of addresses that are no longer targets.
func (r *registry) pruneDialFailures(targets map[string]bool) {
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	maps.DeleteFunc(r.roster.rows.failures, func(addr string, _ dialFailure) bool { return !targets[addr] })
}

// seedReasonsLocked reports the seeds without an ID that cannot be joined.
func (r *registry) seedReasonsLocked(now time.Time) (reasons []Reason) {
	for addr, f := range r.roster.rows.failures {
		since := f.since.Format(time.TimeOnly)
		switch {
		case !f.seed:
		case f.altKey != "" && r.roster.rows.failures[f.altKey].err == nil: // one of its two ports is enough
		case isRefused(f.err):
			// A list may name nodes that are not running, but a node that has never found a peer
			// may be dialing the wrong port.
			if r.roster.peakSize < 2 && now.Sub(f.since) >= seedReportDelay {
				reasons = append(reasons, Reason{
					Code: CodeSeed, Level: Amber,
					Text:   fmt.Sprintf("this node has found no peer, and the seed %s has refused connections since %s", addr, since),
					Remedy: "start that node, or list it with the port that it listens on",
				})
			}
		case isAuthFailure(f.err):
			reasons = append(reasons, Reason{
				Code: CodeUnreachable, Level: Red, Remedy: r.keyRemedy(),
				Text: fmt.Sprintf("the seed %s has refused this node since %s: %v", addr, since, f.err),
			})
		case now.Sub(f.since) >= seedReportDelay:
			reasons = append(reasons, Reason{
				Code: CodeSeed, Level: Amber,
				Text:   fmt.Sprintf("the seed %s has not responded since %s: %v", addr, since, f.err),
				Remedy: "start that node, open its port for TCP and UDP, or remove it from the list",
			})
		}
	}
	return reasons
}

// rowReasonsLocked reports the processes that share this node's discovery table but not its view.
func (r *registry) rowReasonsLocked(now time.Time) (reasons []Reason) {
	for id, o := range r.roster.rows.outsiders {
		if e := r.roster.table.Get(id); membership.Present(e.State) || e.Left {
			continue
		}
		addr := o.entry.addr(r.cfg.defaultPort())
		running, possible, udp := r.assessRowLocked(id, o, now)
		if running || possible || errors.Is(r.roster.rows.failures[addr].err, errUnlisted) {
			reasons = append(reasons, r.describeRowLocked(addr, running, udp))
		}
	}
	return reasons
}

// assessRowLocked reports whether the process of a row is known to run, whether it has never been a
// member and may be running, and whether it responds to pings.
func (r *registry) assessRowLocked(id string, o *outsider, now time.Time) (running, possible, udp bool) {
	addr := o.entry.addr(r.cfg.defaultPort())
	f, pong := r.roster.rows.failures[addr], r.roster.pongs[id]
	udp = now.Sub(pong) < maxPongAge(0) && !pong.Before(f.since)
	failing := f.err != nil && !errors.Is(f.err, errUnlisted)
	// A refusal is what a restart after a crash looks like, so it does not delay readiness. Neither
	// does the silence of a process without a port, because no firewall lies between it and this node.
	crashed := isRefused(f.err) || r.cfg.SQLLinks != nil && publicAddr(addr) == "" && !isAuthFailure(f.err)
	possible = failing && !crashed && o.onProbation(now) && !r.roster.table.WasMember(id)
	return o.running(now) || udp && failing, possible, udp
}

// describeRowLocked returns the finding about an outsider at addr. running means that the process
// is known to run, and udp that it responds to pings.
func (r *registry) describeRowLocked(addr string, running, udp bool) Reason {
	out := Reason{Code: CodeUnreachable, Level: Red}
	out.Text = "the process at " + addr + " is in the discovery table and "
	switch f := r.roster.rows.failures[addr]; {
	case errors.Is(f.err, errUnlisted):
		out.Text += "refuses this node: " + f.err.Error()
		out.Remedy = "give both nodes the same writable database; in a restored copy, empty the table ClusterDiscovery"
	case isAuthFailure(f.err):
		out.Text += "refuses this node: " + f.err.Error()
		out.Remedy = r.keyRemedy()
	case publicAddr(addr) == "" || r.cfg.SQLLinks != nil && r.cfg.SQLLinks.Only:
		out.Text = "a process in the discovery table does not respond through the table of SQLLinks"
		out.Remedy = "give all nodes SQLLinks with the same database; if that process has crashed, wait until its row is stale"
	case f.err == nil:
		out.Text += "runs, but this node gets no link to it at that address"
		out.Remedy = "give each node an address of its own that the others can reach, with AdvertiseAddr or AdvertiseCIDRs"
	default:
		state, ports := "may be running", "neither TCP nor UDP port "+portOf(addr)+" answers"
		if running {
			state = "runs"
		}
		if udp {
			ports = "TCP port " + portOf(addr) + " does not answer, UDP does"
		}
		out.Text += fmt.Sprintf("%s, and this node cannot reach it since %s: %s (%v)",
			state, f.since.Format(time.TimeOnly), ports, f.err)
		out.Remedy = "open this port for TCP and UDP between the hosts, or give one of the two another ClusterName"
	}
	return out
}

func isRefused(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }

// isAuthFailure reports whether a process responded but has another key or cluster name, or a
// certificate was rejected.
func isAuthFailure(err error) bool {
	return errors.Is(err, seal.ErrKey) || errors.Is(err, seal.ErrCluster) || errors.Is(err, seal.ErrCertificate)
}

func (r *registry) keyRemedy() string {
	if len(r.cfg.Keys) == 0 {
		return "this node has no key: give it the Keys of the others, or another ClusterName"
	}
	return "give both the same Keys, or another ClusterName to one of them"
}
