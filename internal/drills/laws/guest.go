package laws

import (
	"slices"
	"strings"
	"time"
)

var (
	// Statements are the application's own work. They wait for as long as it takes, so only a fault
	// that ends them is a reason to fail.
	Statements = []string{"queries", "order", "commit", "transaction", "statement", "download", "export"}
	// Calls run statements for the application. They may also give up while a fault blocks them.
	Calls = []string{"values", "limits", "files", "enqueue", "trylock"}
)

// sessionSamples is how many samples in a row must be too high. A server lists a session for a
// moment after its client has replaced it.
const sessionSamples = 3

func (h *History) judgeGuest(violate report) {
	var peak Record
	excess := 0
	for _, r := range h.successes("sessions", "") {
		excess++
		if r.Value <= int64(h.MaxSessions) {
			excess = 0
		}
		if excess >= sessionSamples && r.Value > peak.Value {
			peak = r
		}
	}
	if peak.Value > 0 {
		violate(peak.End, "the server had %d sessions, and the pools allow %d", peak.Value, h.MaxSessions)
	}
	for _, op := range slices.Concat(Statements, Calls) {
		for _, r := range h.Select(op, "") {
			if failed(r) && r.End >= h.Start && h.Spares(op, r.Node, r.Start, r.End) && !h.namesFault(r.Err) {
				violate(r.End, "%s on %s failed, although the event spared it: %s", op, r.Node, r.Err)
			}
		}
	}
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
