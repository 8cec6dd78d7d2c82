package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/sqllink"
	"github.com/nines-go/nines/internal/serving"
)

const (
	// yieldDelay is how long a node must lose the verdict before it yields, because the links of a
	// healing partition return one by one.
	yieldDelay = 1400 * time.Millisecond
	// leaseMargin is how much sooner than its rowValidity the authority of a node that misses a
	// member ends.
	leaseMargin = time.Second
	// epochDelay is how long a node may lack authority without starting a new epoch, unless it finds
	// a running process outside its view.
	epochDelay = 500 * time.Millisecond
	// hurriedInterval is the time between exchanges while AwaitExclusive waits for their results.
	hurriedInterval = 60 * time.Millisecond
)

// arbiter applies the serving rule for one node. It takes a census of the processes, passes it to
// serving.Decide, and publishes the verdict and the node's own report. The node is in one of these
// states:
//
//	authoritative  It is in the serving group, and no other group can be serving.
//	in doubt       It is in that group, but members of unknown state could outnumber it, or its
//	               last exchange through the table is too old. It is ready but uses no cache.
//	passive        It has lost the verdict, and says so in its report. It is still ready.
//	yielding       It has been passive for yieldDelay, or since its start. It is not ready.
//
// With a table, a node that misses a member has authority only while the table holds a recent row
// of it that is not passive. A node that reads the table therefore sees every other node that can
// have authority, and AwaitExclusive relies on that. Without a table, authority needs a majority of
// the members, which only one side can have.
type arbiter struct {
	cfg      *Config
	log      *slog.Logger
	roster   *roster
	evidence *evidence
	unable   func() bool // see Node.unable; it takes roster.mu
	exchange wakeup      // starts an exchange of reports at once

	verdict atomic.Pointer[verdict] // never nil; written under roster.mu

	// roster.mu guards the remaining fields.
	checks       []serving.Checks
	wasUnable    bool      // the last result of unable
	served       bool      // the node has been in the serving group since it finished starting
	passiveSince time.Time // zero unless the node is passive or yielding
	doubtSince   time.Time // zero while the node has authority
	disqualified time.Time // when the evidence last denied it authority
	loggedYield  bool
}

// rowValidity returns how long after its last exchange through the table the process at an address
// may have authority. A process without a port is never known to be dead, so the others wait that
// long after its crash. It needs no long lease, because it has no authority during an outage anyway.
func rowValidity(addr string) time.Duration {
	if sqllink.IsPlaceholder(addr) {
		return serving.RowValidity / 2
	}
	return serving.RowValidity
}

// verdict is the result of one evaluation.
type verdict struct {
	census census
	group  []string // the serving group

	passive, yielding bool
	outclassed        bool // the node's faults make it unready
	authoritative     bool
	leaseEnd          time.Time // the end of the authority; zero if it needs no lease
	epoch             uint64
}

// settled reports whether the node serves and misses no process.
func (v *verdict) settled() bool { return !v.passive && !v.census.missing && !v.census.awaited }

// AddChecks implements serving.Arbiter.
func (a *arbiter) AddChecks(c serving.Checks) {
	a.roster.mu.Lock()
	defer a.roster.mu.Unlock()
	a.checks = append(a.checks, c)
}

// Single implements serving.Arbiter.
func (a *arbiter) Single() bool { return a.cfg.Single }

// Crashes implements serving.Arbiter.
func (a *arbiter) Crashes() uint64 { return a.roster.crashes.Load() }

// Outclassed implements serving.Arbiter. Every failure counts against a Single node.
func (a *arbiter) Outclassed() bool { return a.cfg.Single || a.evaluate().outclassed }

// Authority implements serving.Arbiter.
func (a *arbiter) Authority() (epoch uint64, ok bool) {
	v := a.verdict.Load()
	return v.epoch, v.authoritative && (v.leaseEnd.IsZero() || time.Now().Before(v.leaseEnd))
}

func (a *arbiter) evaluate() *verdict {
	a.roster.mu.Lock()
	defer a.roster.mu.Unlock()
	return a.evaluateLocked(time.Now())
}

// evaluateLocked publishes the node's report and the verdict for the current evidence. The roster
// calls it before it publishes a new view, so no component sees that view with an older verdict.
func (a *arbiter) evaluateLocked(now time.Time) *verdict {
	last := a.verdict.Load()
	if a.cfg.Single {
		return last
	}
	v := &verdict{census: a.evidence.censusLocked(now, a.served), epoch: last.epoch}
	c := &v.census
	own, refused := a.ownReportLocked()
	if refused && c.cutOff > 0 {
		c.silent-- // the members that are cut off probably share the fault, so a tie is enough
	}
	own.Apart = serving.NewSet(c.apart, serving.MaxApart)
	result := serving.Decide(append(slices.Clip(c.running), serving.Process{ID: a.roster.id, Report: own}), c.silent)
	v.group = result.Group
	v.passive = !slices.Contains(result.Group, a.roster.id)
	v.outclassed = own.Faults != "" && !v.passive && !slices.Contains(result.Ready, a.roster.id)

	if !v.passive {
		a.passiveSince, a.served = time.Time{}, a.served || a.roster.triedAllSeeds
	} else if a.passiveSince.IsZero() {
		a.passiveSince = now
	}
	v.yielding = v.passive && (!a.served || now.Sub(a.passiveSince) >= yieldDelay)
	a.grantAuthorityLocked(v, last, now)

	if own.Passive = v.passive; own != *a.roster.self.Serving {
		a.roster.changeSelfLocked(func(in *membership.Info) { in.Serving = &own })
		a.exchange.wake()
	}
	a.verdict.Store(v)
	if c.split && !last.census.split {
		a.exchange.wake()
	}
	if v.yielding != last.yielding {
		a.roster.watchers.notify()
	}
	return v
}

// ownReportLocked returns this node's report, without its links, and serving.Health.Refused.
func (a *arbiter) ownReportLocked() (r serving.Report, refused bool) {
	r = serving.Report{Worker: a.cfg.WorkerOnly, Checked: len(a.checks) > 0}
	r.Unable = a.wasUnable || a.roster.self.Draining
	var faults, recent []string
	for _, c := range a.checks {
		h := c.Health()
		r.Unable, faults, recent = r.Unable || h.Unable, append(faults, h.Faults...), append(recent, h.Recent...)
		refused = refused || h.Refused
	}
	r.Faults, r.Recent = serving.NewSet(faults, serving.MaxFaults), serving.NewSet(recent, serving.MaxFaults)
	return r, refused
}

// grantAuthorityLocked sets the authority of v, and starts a new epoch if others may have relied on
// its absence.
func (a *arbiter) grantAuthorityLocked(v, last *verdict, now time.Time) {
	c, table := &v.census, a.evidence.table != nil
	v.authoritative = !v.passive && !c.blind
	if c.missing {
		// A table settles a tie within seconds, and both sides agree on the oldest meanwhile.
		v.authoritative = v.authoritative && (c.linked > c.unknown || c.linked == c.unknown && table && c.oldest)
		if table {
			v.leaseEnd = a.evidence.activeSince.Add(rowValidity(a.roster.addr) - leaseMargin)
			v.authoritative = v.authoritative && now.Before(v.leaseEnd)
		}
	}
	if !v.authoritative {
		a.disqualified = now
	} else if !table && c.missing && !last.authoritative && now.Sub(a.disqualified) < reportValidity {
		// While links return one by one, two majorities can share a member without knowing it.
		v.authoritative, c.awaited = false, true
	}
	switch {
	case v.passive, len(c.apart) > 0 && len(last.census.apart) == 0:
		a.doubtSince = now.Add(-epochDelay)
	case last.authoritative && !last.leaseEnd.IsZero() && !now.Before(last.leaseEnd):
		a.doubtSince = now.Add(-epochDelay) // the lease has run out
	case !v.authoritative && a.doubtSince.IsZero():
		a.doubtSince = now
	}
	if v.authoritative && !a.doubtSince.IsZero() {
		if now.Sub(a.doubtSince) >= epochDelay {
			v.epoch++
		}
		a.doubtSince = time.Time{}
	}
}

// tick evaluates the rule as time passes. While the verdict may depend on this node's health, it
// also keeps the node's report current, whether or not a load balancer probes it.
func (a *arbiter) tick() {
	a.roster.mu.Lock()
	v, checks, unable := a.verdict.Load(), a.checks, a.wasUnable
	contested := v.census.split || v.census.faults || a.roster.self.Serving.Recent != ""
	a.roster.mu.Unlock()
	if contested {
		for _, c := range checks {
			c.Refresh()
		}
	}
	if contested || unable {
		unable = a.unable()
	}

	a.roster.mu.Lock()
	a.wasUnable = unable
	v = a.evaluateLocked(time.Now())
	changed := v.yielding != a.loggedYield
	a.loggedYield = v.yielding
	a.roster.mu.Unlock()
	switch {
	case changed && v.yielding:
		a.log.Warn("this node yields to a group of nodes that it cannot reach", "serving", v.group)
	case changed:
		a.log.Info("this node serves again")
	}
}

var errYielding = errors.New("this node is cut off from the nodes that serve; see Node.Check for the cause")

// AwaitExclusive implements serving.Arbiter.
func (a *arbiter) AwaitExclusive(ctx context.Context) error {
	if v := a.verdict.Load(); v.settled() {
		return nil
	}
	began := time.Now()
	for wait := time.Millisecond; ; wait = min(2*wait, hurriedInterval/4) {
		if done, err := a.exclusiveSince(began); done {
			return err
		}
		select {
		case <-time.After(wait):
		case <-a.roster.run.ended:
			return ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("nodes that cannot be reached may still be serving: %w", context.Cause(ctx))
		}
	}
}

// exclusiveSince reports whether AwaitExclusive can return, and with which result.
func (a *arbiter) exclusiveSince(began time.Time) (done bool, err error) {
	a.roster.mu.Lock()
	defer a.roster.mu.Unlock()
	v, e := a.evaluateLocked(time.Now()), a.evidence
	if e.started.Before(began) || time.Since(e.started) > hurriedInterval {
		a.exchange.wake()
	}
	switch c := &v.census; {
	case v.yielding:
		return true, errYielding
	case v.settled():
		return true, nil
	case e.table != nil && e.attempted.Before(began):
		return false, nil
	case e.table != nil && e.err != nil:
		return true, fmt.Errorf("members are missing, and discovery cannot tell whether they serve: %w", e.err)
	case v.passive || c.awaited:
		return false, nil
	case c.unknown > c.linked:
		return true, fmt.Errorf("%d of %d members cannot be reached and may be serving; "+
			"call Node.Forget for those that have ended", c.unknown, c.unknown+c.linked)
	}
	return true, nil
}

// markYieldLocked makes the node's findings say that it yields, if it does. The findings about
// processes that it has never met give the cause more precisely than a general one.
func (a *arbiter) markYieldLocked(reasons []Reason, now time.Time) []Reason {
	v := a.evaluateLocked(now)
	if !v.yielding {
		return reasons
	}
	marked := false
	if !slices.ContainsFunc(v.group, a.roster.table.WasMember) {
		for i, r := range reasons {
			if r.Code == CodeUnreachable {
				reasons[i].NotReady, marked = true, true
			}
		}
	}
	if marked {
		return reasons
	}
	remedy := "check the firewall, proxy and MTU of this host for the cluster's TCP port"
	if a.cfg.SQLLinks != nil && a.cfg.SQLLinks.Only {
		remedy = "check that this node can use the table nines_links, and that its database responds promptly"
	}
	return append(reasons, Reason{
		Code: CodeIsolated, Level: Red, NotReady: true, Remedy: remedy,
		Text: "this node cannot exchange data with a larger group of running members, or an older one of the same size",
	})
}
