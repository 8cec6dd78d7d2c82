package laws

import (
	"slices"
	"strings"
	"time"
)

var (
	// Statements are the application's own work. A fault that blocks them is no reason to fail before
	// the program's own timeout.
	Statements = []string{
		"queries", "reads", "order", "commit", "transaction", "statement", "long commit", "download", "export", "bulk", "audit",
		"login", "flood hub", "burst",
	}
	// Calls run statements for the application. They may also give up while a fault blocks them.
	Calls = []string{"values", "limits", "reopened", "files", "old file", "enqueue", "trylock"}
	// JointCalls are like Calls, but depend on other nodes too, so a fault of any node may fail them.
	JointCalls = []string{"publish", "cache", "proxy", "forward", "mutex", "fenced", "jobs", "schedule"}
)

func (h *History) judgeGuest(violate report) {
	h.judgeSampling(violate)
	h.judgeSessions(violate)
	h.judgeShares(violate)
	h.judgeBatches(violate)
	h.judgeHeaps(violate)

	for _, op := range slices.Concat(Statements, Calls, JointCalls) {
		for _, r := range h.Select(op, "") {
			if failed(r) && r.Start >= h.Start && !h.mayFail(r) {
				violate(r.End, "%s on %s failed, although the event spared it: %s", op, r.Node, r.Err)
			}
		}
	}
}

func (h *History) mayFail(r Record) bool {
	if !h.Spares(r.Op, r.Node, r.Start, r.End) || h.namesFault(r.Err) || h.gotClosedConnections(r) {
		return true
	}

	return h.anyFault(func(f Fault) bool {
		timedOut := r.Late && f.concerns(r.Node)
		// A node that stops cleanly hands over all its work, except for forwarded requests.
		losesPeer := slices.Contains(JointCalls, r.Op) && (!f.Routine || r.Op == "forward")
		exposed := timedOut || losesPeer
		return exposed && f.disturbs(r.Op) && f.overlaps(r.Start-Bound, r.End)
	})
}

func (h *History) namesFault(message string) bool {
	return h.anyFault(func(f Fault) bool {
		return slices.ContainsFunc(f.Errors, func(text string) bool { return strings.Contains(message, text) })
	})
}

// Spares reports whether no fault gives an operation a reason to fail between two times. A pool
// hands out broken connections after a fault too, so the reason lasts for another Bound.
func (h *History) Spares(op, node string, from, to time.Duration) bool {
	return !h.anyFault(func(f Fault) bool {
		hit := slices.Contains(f.Ends, op) || slices.Contains(Calls, op) && slices.Contains(f.Blocks, op)
		return hit && f.concerns(node) && f.overlaps(from-Bound, to)
	})
}
