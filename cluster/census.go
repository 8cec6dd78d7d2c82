package cluster

import (
	"errors"
	"net"
	"slices"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/seal"
	"github.com/nines-go/nines/internal/serving"
)

const (
	// reportValidity is how long a report from outside the view proves that its sender runs.
	reportValidity = 2500 * time.Millisecond
	// healthValidity is how long such a report describes the checks of its sender. It is no longer
	// than a check takes to count as a fault, so an outage of the table does not favor the others.
	healthValidity = 1500 * time.Millisecond
	// noticeMargin is how long a node may take to act on a silence that it has noticed.
	noticeMargin = 250 * time.Millisecond
	// joinTime is how long a new row may be outside the view before a split is suspected.
	joinTime = 500 * time.Millisecond
)

// A census is a node's knowledge of the other processes at one moment, as the serving rule needs it.
type census struct {
	running []serving.Process // the members of the view, and the processes in apart
	apart   []string          // running processes outside the view

	linked  int  // this node and the members to which it has a link
	unknown int  // processes that may be running, but of which there is no usable report
	oldest  bool // no such process is older than all linked ones
	silent  int  // the argument of serving.Decide
	cutOff  int  // the part of silent that is outside the view

	missing bool // some process without a link runs or may run
	awaited bool // such a process may have authority, and waiting will tell
	blind   bool // this node cannot know whether the others wait for it
	split   bool // other processes may need this node's report from the table
	faults  bool // a member's checks fail or have just recovered
}

// censusTaker builds a census from the evidence.
type censusTaker struct {
	*evidence
	census
	now      time.Time
	served   bool // see arbiter.served
	timeouts membership.Timeouts
	view     []string        // includes this node
	replaced map[string]bool // computed on first use

	oldestUnknown string
	assumed       []serving.Process // running outside the view, but without a current report
	credible      bool              // they do not yield merely because this node runs
}

// censusLocked classifies every process of which the node knows.
func (e *evidence) censusLocked(now time.Time, served bool) census {
	t := &censusTaker{evidence: e, now: now, served: served, timeouts: e.roster.timings.detector}
	t.linked, t.view = 1, []string{e.roster.id}
	var outside []string
	for id, m := range e.roster.table.All() {
		switch {
		case id == e.roster.id:
		case m.InView:
			t.addMember(m)
		case m.Down():
			outside = append(outside, id)
		}
	}
	for id := range e.roster.rows.outsiders {
		outside = append(outside, id)
	}
	for id := range e.heard {
		outside = append(outside, id)
	}
	slices.Sort(outside)
	for _, id := range slices.Compact(outside) {
		if m := e.roster.table.Get(id); m.Down() || !m.InView && !m.Left && !m.Linked {
			t.addOutsider(id, m)
		}
	}
	t.addRefusingSeeds()
	t.addAssumed()
	t.addUnseen()
	t.oldest = t.oldestUnknown == "" || slices.Min(t.view) < t.oldestUnknown
	t.split = t.split || t.missing
	return t.census
}

// addMember adds a member of the view.
func (t *censusTaker) addMember(m membership.Member) {
	report, reported := t.fitness[m.ID]
	if m.Info != nil && m.Info.Serving != nil {
		report, reported = *m.Info.Serving, true
	}
	report.Unable = report.Unable || m.State == FateDraining
	h, separated := t.heard[m.ID], t.separated(m)
	// A new report may not have arrived if the link is stalled, or the member has only just returned.
	outdated := m.Unresponsive() >= t.timeouts.Query || t.now.Sub(m.Since) < healthValidity
	if separated && h.report != nil {
		report, outdated = *h.report, h.frozen(t.now)
	}
	if m.Excused || outdated {
		report = t.withOwnFaults(report)
	}
	t.running = append(t.running, serving.Process{ID: m.ID, Report: report})
	if !reported && !report.Unable {
		t.silent += 2 // it also counts as a part of the group
	}
	t.faults = t.faults || report.Recent != ""
	t.split = t.split || report.Apart != ""
	t.blind = t.blind || m.Excused
	switch {
	case separated:
		t.apart, t.missing = append(t.apart, m.ID), true
	case m.State == FateSuspect || m.Unresponsive() >= t.timeouts.Query:
		t.addUnknown(m.ID)
	default:
		t.linked, t.view = t.linked+1, append(t.view, m.ID)
	}
}

// withOwnFaults adjusts a report that cannot be renewed. Its process may share the failures that
// this node has had since, so the old report must not make it look better.
func (t *censusTaker) withOwnFaults(report serving.Report) serving.Report {
	if own := t.roster.self.Serving; own.Recent != "" {
		report.Faults, report.Recent = own.Faults, own.Recent
	}
	return report
}

// separated reports whether a member of the view runs but has had no link for long, or has already
// given up on this node. The rule counts it before it is failed, so that the side which yields does
// so by then.
func (t *censusTaker) separated(m membership.Member) bool {
	h := t.heard[m.ID]
	return t.ageOf(h, m, t.now) < reportValidity &&
		(m.Unresponsive() >= t.timeouts.Link-yieldDelay-2*membership.Tick ||
			!m.Linked && h.report != nil && h.report.Apart.Contains(t.roster.id))
}

// addOutsider adds a process outside the view. m is the zero Member if it is known only from
// discovery.
func (t *censusTaker) addOutsider(id string, m membership.Member) {
	h, row := t.heard[id], t.roster.rows.outsiders[id]
	report, reports := serving.Report{}, h.report != nil
	if reports {
		report = *h.report
	} else if m.Info != nil && m.Info.Serving != nil {
		report, reports = *m.Info.Serving, true
	}
	report.Unable = report.Unable || m.Info != nil && m.Info.Draining
	age, addr := t.ageOf(h, m, t.now), m.Addr
	if addr == "" && row != nil {
		addr = row.entry.addr(t.cfg.defaultPort())
	}
	if row != nil && (row.running(t.now) || row.onProbation(t.now) && t.now.Sub(row.first) >= joinTime) {
		t.split = true
	}

	switch {
	case age < reportValidity && h.report != nil:
		if h.frozen(t.now) {
			report = t.withOwnFaults(report)
			t.silent, t.cutOff = t.silent+1, t.cutOff+1
		}
		t.running, t.apart = append(t.running, serving.Process{ID: id, Report: report}), append(t.apart, id)
		t.missing, t.awaited = true, t.awaited || !report.Passive
	case age < reportValidity: // a node of the second release, which yields only to a larger size
		t.assume(id, report, m)
		t.credible = true
	case age < rowValidity(addr) && t.table != nil:
		if t.missing = true; !report.Passive {
			t.addUnknown(id)
			t.awaited = true
		}
	case !(reports && t.table != nil) && t.seemsToRun(id, m, row):
		t.assume(id, report, m)
	case m.Info != nil && m.Down():
		t.addLost(m)
	case !reports && t.mayBeServing(id, row):
		t.awaited, t.blind = t.awaited || !t.refusedOnOwnHost(row), true
	case reports && row != nil && row.recent && t.table != nil:
		t.missing = true // as in addLost
	}
}

// seemsToRun reports whether something other than a report shows that a process runs. A new row
// whose address does not respond counts too, until its process has had time to renew it. A row
// that preceded this node can only delay its start, and does not make it yield later.
func (t *censusTaker) seemsToRun(id string, m membership.Member, row *outsider) bool {
	pong := t.roster.pongs[id]
	if m.Down() && pong.After(m.Since) && t.now.Sub(pong) < reportValidity {
		return true
	}
	if row == nil {
		return false
	}
	running, possible, _ := t.registry.assessRowLocked(id, row, t.now)
	return running || possible && !(row.initial && t.served)
}

// mayBeServing reports whether a row that preceded this node may belong to a running process that
// has not noticed it yet.
func (t *censusTaker) mayBeServing(id string, row *outsider) bool {
	if row == nil || !row.initial || !row.onProbation(t.now) || t.roster.table.WasMember(id) {
		return false
	}
	addr := row.entry.addr(t.cfg.defaultPort())
	err := t.roster.rows.failures[addr].err
	return addr != t.roster.addr && !errors.Is(err, errUnlisted) && !errors.Is(err, seal.ErrCluster) &&
		!t.roster.table.Get(id).Dead
}

// refusedOnOwnHost reports whether the port of a row is closed on this node's own IP address. That
// is nearly always a crashed predecessor, for which no caller should wait. It can also be a process
// in another network namespace, so the node still claims no authority.
func (t *censusTaker) refusedOnOwnHost(row *outsider) bool {
	ownHost, _, _ := net.SplitHostPort(t.roster.addr)
	return row.entry.Hostname == ownHost && isRefused(t.roster.rows.failures[row.entry.addr(t.cfg.defaultPort())].err)
}

// addLost adds a dead or failed member that shows no sign of life.
func (t *censusTaker) addLost(m membership.Member) {
	if t.replaced == nil {
		t.replaced = t.roster.table.Replaced()
	}
	if m.Forgotten || m.Info.Draining || t.replaced[m.ID] {
		return
	}
	// If it runs, it has noticed the separation by then, and given up its authority or written a row.
	noticed := m.Since.Add(noticeMargin)
	if m.Dead {
		noticed = noticed.Add(t.timeouts.Query)
	}
	var absent bool
	switch {
	case t.table != nil:
		absent = t.read.After(noticed)
		t.awaited = t.awaited || !absent
	case t.now.Before(noticed):
		t.awaited = true
	default:
		absent = m.Dead || t.registry.keepsRowsLocked() && t.roster.rows.read.Sub(m.Since) > rowProbation
	}
	switch {
	case !absent:
		t.addUnknown(m.ID)
		if !m.Dead {
			t.silent, t.cutOff = t.silent+1, t.cutOff+1
		}
	case !m.Dead && t.table != nil:
		t.missing = true // it may regain the database before its links
	}
}

// addRefusingSeeds adds the seeds without an ID that have refused this node's credentials since its
// start. They were running first, so their made-up IDs sort before all others.
func (t *censusTaker) addRefusingSeeds() {
	for addr, f := range t.roster.rows.failures {
		if f.seed && f.initial && isAuthFailure(f.err) && !errors.Is(f.err, seal.ErrCluster) {
			t.assume(" "+addr, serving.Report{}, membership.Member{})
		}
	}
}

// addUnseen accounts for processes that may serve although this node has not seen their rows.
func (t *censusTaker) addUnseen() {
	rows, alone := &t.roster.rows, len(t.running) == 0
	refused := false
	for id := range rows.unchecked {
		refused = refused || t.roster.table.Get(id).ID == ""
	}
	switch {
	case t.table != nil && refused: // one has tried to join
		t.blind, t.awaited, t.missing = true, true, true
		t.silent, t.cutOff = t.silent+1, t.cutOff+1
	case t.table != nil && !rows.listsSelf && alone: // this node has not been able to look for them
		t.blind, t.awaited = true, true
		t.missing = t.missing || t.registry.err != nil
	case t.roster.unreachable: // none could try to join
		t.blind = t.blind || alone
	}
}

// assume records a running process whose report is missing or outdated.
func (t *censusTaker) assume(id string, last serving.Report, m membership.Member) {
	t.assumed = append(t.assumed, serving.Process{ID: id, Report: serving.Report{Worker: last.Worker, Unable: last.Unable}})
	t.credible = t.credible || id < slices.Min(t.view)
	t.missing = true
	// It cannot confirm that it is passive, so it gets the time to notice and to yield.
	t.awaited = t.awaited || m.Down() && t.now.Sub(m.Since) < time.Second+yieldDelay
}

// addAssumed adds the processes without a report as one healthy group. They may be making the same
// assumption about this node, so they count only if one of them is older than the whole view. That
// keeps the side of the oldest process serving.
func (t *censusTaker) addAssumed() {
	for _, p := range t.assumed {
		if !t.credible {
			t.addUnknown(p.ID)
			continue
		}
		p.Apart = serving.NewSet(t.view, len(t.view))
		t.running, t.apart = append(t.running, p), append(t.apart, p.ID)
	}
}

func (t *censusTaker) addUnknown(id string) {
	t.missing, t.unknown = true, t.unknown+1
	if t.oldestUnknown == "" || id < t.oldestUnknown {
		t.oldestUnknown = id
	}
}
