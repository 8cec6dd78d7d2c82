package cluster

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/nines-go/nines/cluster/internal/control"
	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/seal"
)

// seedReportDelay is how long a seed without an ID fails before that is reported.
const seedReportDelay = 5 * time.Second

// seedReasonsLocked reports the seeds without an ID that cannot be joined.
func (r *registry) seedReasonsLocked(now time.Time) (reasons []Reason) {
	failures := r.roster.control.DialFailures()
	for addr, f := range failures {
		since := f.Since.Format(time.TimeOnly)
		switch {
		case !f.Seed:
		case f.Alt != "" && failures[f.Alt].Err == nil: // one of its two ports is enough
		case f.Result == control.Refused:
			// A list may name nodes that are not running, but a node that has never found a peer
			// may be dialing the wrong port.
			if r.roster.peakSize < 2 && now.Sub(f.Since) >= seedReportDelay {
				reasons = append(reasons, Reason{
					Code:   CodeSeed,
					Level:  Amber,
					Text:   fmt.Sprintf("this node has found no peer, and the seed %s has refused connections since %s", addr, since),
					Remedy: "start that node, or list it with the port that it listens on",
				})
			}
		case f.Result.Rejected():
			reasons = append(reasons, Reason{
				Code:   CodeUnreachable,
				Level:  Red,
				Remedy: r.keyRemedy(),
				Text:   fmt.Sprintf("the seed %s has refused this node since %s: %v", addr, since, f.Err),
			})
		case now.Sub(f.Since) >= seedReportDelay:
			reasons = append(reasons, Reason{
				Code:   CodeSeed,
				Level:  Amber,
				Text:   fmt.Sprintf("the seed %s has not responded since %s: %v", addr, since, f.Err),
				Remedy: "start that node, open its port for TCP and UDP, or remove it from the list",
			})
		}
	}
	return reasons
}

// rowReasonsLocked reports the processes that share this node's discovery table but not its view.
func (r *registry) rowReasonsLocked(now time.Time) (reasons []Reason) {
	for o := range r.roster.control.Outsiders(now) {
		e := r.roster.table.Get(o.ID)
		isOutside := !membership.Present(e.State) && !e.Left
		mayBeRunning := o.Running || o.Possible || o.Failure.Result == control.Unlisted
		if isOutside && mayBeRunning {
			reasons = append(reasons, r.describeOutsider(o))
		}
	}
	return reasons
}

// describeOutsider returns the finding about one such process, with the likeliest remedy.
func (r *registry) describeOutsider(o control.Outsider) Reason {
	addr := o.Addr
	out := Reason{Code: CodeUnreachable, Level: Red}
	out.Text = "the process at " + addr + " is in the discovery table and "

	switch f := o.Failure; {
	case f.Result == control.Unlisted:
		out.Text += "refuses this node: " + f.Err.Error()
		out.Remedy = "give both nodes the same writable database; in a restored copy, empty the table ClusterDiscovery"
	case f.Result.Rejected():
		out.Text += "refuses this node: " + f.Err.Error()
		out.Remedy = r.keyRemedy()
	case publicAddr(addr) == "" || (r.cfg.SQLLinks != nil && r.cfg.SQLLinks.Only):
		out.Text = "a process in the discovery table does not respond through the table of SQLLinks"
		out.Remedy = "give all nodes SQLLinks with the same database; if that process has crashed, wait until its row is stale"
	case f.Err == nil:
		out.Text += "runs, but this node gets no link to it at that address"
		out.Remedy = "give each node an address of its own that the others can reach, with AdvertiseAddr or AdvertiseCIDRs"
	default:
		state := "may be running"
		ports := "neither TCP nor UDP port " + portOf(addr) + " answers"
		if o.Running {
			state = "runs"
		}
		if o.Pongs {
			ports = "TCP port " + portOf(addr) + " does not answer, UDP does"
		}

		out.Text += fmt.Sprintf("%s, and this node cannot reach it since %s: %s (%v)",
			state, f.Since.Format(time.TimeOnly), ports, f.Err)
		out.Remedy = "open this port for TCP and UDP between the hosts, or give one of the two another ClusterName"
	}
	return out
}

// dialResult classifies the error of an attempt to join.
func dialResult(err error) control.DialResult {
	switch {
	case err == nil || errors.Is(err, errSelf):
		return control.Reached
	case isRefused(err):
		return control.Refused
	case errors.Is(err, errUnlisted):
		return control.Unlisted
	case errors.Is(err, seal.ErrCluster):
		return control.WrongCluster
	case isAuthFailure(err):
		return control.WrongKey
	}
	return control.NoResponse
}

func isRefused(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }

// isAuthFailure reports whether a process responded but has another key or cluster name, or a
// certificate was rejected.
func isAuthFailure(err error) bool {
	return errors.Is(err, seal.ErrKey) || errors.Is(err, seal.ErrCluster) || errors.Is(err, seal.ErrCertificate)
}

// keyRemedy returns the remedy for a process that rejects this node's key or cluster name.
func (r *registry) keyRemedy() string {
	if len(r.cfg.Keys) == 0 {
		return "this node has no key: give it the Keys of the others, or another ClusterName"
	}
	return "give both the same Keys, or another ClusterName to one of them"
}
