package control

import (
	"cmp"
	"iter"
	"maps"
	"time"

	"github.com/nines-go/nines/cluster/internal/hostaddr"
	"github.com/nines-go/nines/cluster/internal/membership"
)

// rowProbation is how long a running process may need to notice an outsider in discovery and to
// show a renewed row.
const rowProbation = 10 * time.Second

// rows tracks the entries of discovery that are not in the view. Rows outlive their processes, and
// the result of a dial is not authenticated, so only a row that advances proves life.
type rows struct {
	listed    map[string]bool        // the IDs in the last read
	read      time.Time              // when the last read began
	failing   bool                   // the last read or write has failed
	anonymous bool                   // discovery lists addresses without IDs
	listsSelf bool                   // some read has included this node's row
	unchecked map[string]time.Time   // when a failed read made this node refuse a process, by ID
	outsiders map[string]*outsider   // by ID
	failures  map[string]DialFailure // by address
}

// An Entry is a row of discovery.
type Entry struct {
	ID, Addr  string
	Anonymous bool      // ID is not that of a process
	Renewed   time.Time // on the clock of the database
}

// outsider is a row of discovery whose process is not in the view.
type outsider struct {
	Entry
	first      time.Time // when the row was first read
	read       time.Time // when the last read began
	initial    bool      // the row was there when this node started
	recent     bool      // the row is not overdue for renewal
	connected  bool      // its address has accepted a connection
	validUntil time.Time // the time until which its last renewal proves that the process runs
}

// running reports whether a recent renewal proves that the process runs.
func (o *outsider) running(now time.Time) bool { return now.Before(o.validUntil) }

// onProbation reports whether the row is too new to tell whether its process runs.
func (o *outsider) onProbation(now time.Time) bool {
	return o.recent && now.Sub(o.first) < rowProbation
}

// A DialResult is the kind of result of an attempt to join the process at an address.
type DialResult int

const (
	Reached      DialResult = iota
	NoResponse              // any failure but those below
	Refused                 // the port is closed
	Unlisted                // the process cannot find this node in its own discovery table
	WrongKey                // it rejects this node's key or certificate
	WrongCluster            // it belongs to another cluster
)

// Rejected reports whether a process has responded, but does not accept this node's credentials.
func (r DialResult) Rejected() bool { return r == WrongKey || r == WrongCluster }

// A DialFailure is the last failure of an address.
type DialFailure struct {
	Result DialResult
	Err    error
	Seed   bool      // the entry has no ID
	Alt    string    // the entry's other possible address, if it names no port
	Since  time.Time // the first of the failures in a row; Dialed sets it

	initial bool // the address has rejected this node since its start
}

// List records a read of discovery that began at the given time.
func (m *Machine) List(entries []Entry, began, now time.Time) {
	r := &m.rows
	initial := !m.started || r.listed == nil
	r.listed = map[string]bool{}
	r.read = began
	maps.DeleteFunc(r.unchecked, func(_ string, at time.Time) bool { return !at.After(began) })

	var newest time.Time // stands in for the clock of the database
	for _, e := range entries {
		r.listed[e.ID] = true
		r.anonymous = r.anonymous || e.Anonymous
		if e.Renewed.After(newest) {
			newest = e.Renewed
		}
	}

	if !r.listsSelf && r.listed[m.id()] {
		r.listsSelf = true // so the processes that have missed the row will find it
		maps.DeleteFunc(r.failures, func(_ string, f DialFailure) bool { return f.Result == Unlisted })
	}

	for _, e := range entries {
		if p := m.members.Get(e.ID); e.ID == "" || p.InView || p.Left {
			delete(r.outsiders, e.ID)
			continue
		}

		o := r.outsiders[e.ID]
		if o == nil {
			o = &outsider{Entry: e, first: now, initial: initial}
			r.outsiders[e.ID] = o
		}

		// A row that has advanced proves that its process runs, until the next renewal is overdue.
		// The step estimates the interval between the renewals.
		if step := e.Renewed.Sub(o.Renewed); step > 0 {
			if hostaddr.IsPlaceholder(e.Addr) {
				step = 0 // it responds to this node's renewals
			}
			o.validUntil = now.Add(min(step+rowProbation, membership.RenewalValidity))
			m.members.Renewed(e.ID, o.read, now)
		}

		o.Entry = e
		o.read = began
		o.recent = newest.Sub(e.Renewed) < membership.RenewalValidity
	}

	maps.DeleteFunc(r.outsiders, func(id string, _ *outsider) bool { return !r.listed[id] })
}

// SetDiscoveryFailing records whether the last read or write of discovery has failed.
func (m *Machine) SetDiscoveryFailing(failing bool) { m.rows.failing = failing }

// RefuseUnchecked records that the node refuses a process because it cannot read discovery.
func (m *Machine) RefuseUnchecked(id string, now time.Time) { m.rows.unchecked[id] = now }

// Connected records that the address in the row of a process has accepted a connection.
func (m *Machine) Connected(id string) {
	if o := m.rows.outsiders[id]; o != nil {
		o.connected = true
	}
}

// Dialed records the result of an attempt to reach an entry of discovery.
func (m *Machine) Dialed(addr string, f DialFailure, now time.Time) {
	if f.Result == Reached {
		delete(m.rows.failures, addr)
		return
	}

	last, failed := m.rows.failures[addr]
	isFirstAtStart := !failed && !m.started
	f.Since = cmp.Or(last.Since, now)
	f.initial = f.Result.Rejected() && (last.initial || isFirstAtStart)
	m.rows.failures[addr] = f
}

// SetTargets drops the failures of the addresses that the node no longer dials.
func (m *Machine) SetTargets(addrs map[string]bool) {
	maps.DeleteFunc(m.rows.failures, func(addr string, _ DialFailure) bool { return !addrs[addr] })
}

// DialFailures returns the failures by address. The caller must not modify the map.
func (m *Machine) DialFailures() map[string]DialFailure { return m.rows.failures }

// Listed reports whether the last read of discovery has included a process.
func (m *Machine) Listed(id string) bool { return m.rows.listed[id] }

// KeepsRows reports whether discovery lists the processes that have registered.
func (m *Machine) KeepsRows() bool { return !m.cfg.Listing && !m.rows.anonymous }

// RowsContested reports whether another process may be waiting for this node's row to advance, or
// the reverse. The owner then reads discovery and renews its row every second.
func (m *Machine) RowsContested(now time.Time) bool {
	if !m.KeepsRows() {
		return false
	}

	for id, o := range m.rows.outsiders {
		if !m.members.Get(id).InView && (o.running(now) || o.onProbation(now)) {
			return true
		}
	}
	for _, p := range m.members.All() {
		if p.Down() && now.Sub(p.Since) < rowProbation {
			return true
		}
	}

	return m.rows.listsSelf && !m.Listed(m.id()) && !m.rows.failing
}

// An Outsider describes a process that is in discovery but not in the view.
type Outsider struct {
	ID, Addr string
	Failure  DialFailure
	Renews   bool // its row has recently advanced
	Pongs    bool // it responds to pings
	Running  bool // one of the two proves that it runs
	Possible bool // it has never been a member, and may be running
}

// Outsiders yields the outsiders in no particular order.
func (m *Machine) Outsiders(now time.Time) iter.Seq[Outsider] {
	return func(yield func(Outsider) bool) {
		for _, o := range m.rows.outsiders {
			if !yield(m.assess(o, now)) {
				return
			}
		}
	}
}

// assess combines the evidence about an outsider from its row, from dials and from pings.
func (m *Machine) assess(o *outsider, now time.Time) Outsider {
	f := m.rows.failures[o.Addr]
	pong := m.pongs[o.ID]
	pongs := now.Sub(pong) < m.cfg.PongValidity && !pong.Before(f.Since)
	failing := f.Result != Reached && f.Result != Unlisted

	// A refusal is what a restart after a crash looks like, so it does not delay readiness. Neither
	// does the silence of a process without a port, because no firewall lies between it and this
	// node.
	isSilentWithoutPort := m.cfg.SQLLinks && hostaddr.IsPlaceholder(o.Addr) && !f.Result.Rejected()
	crashed := f.Result == Refused || isSilentWithoutPort

	return Outsider{
		ID:       o.ID,
		Addr:     o.Addr,
		Failure:  f,
		Renews:   o.running(now),
		Pongs:    pongs,
		Running:  o.running(now) || (pongs && failing),
		Possible: failing && !crashed && o.onProbation(now) && !m.members.WasMember(o.ID),
	}
}
