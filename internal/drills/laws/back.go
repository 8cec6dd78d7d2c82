package laws

import (
	"slices"
	"time"
)

// judgeBack requires that no operation goes without a success for longer than Bound, apart from the
// time in which a fault blocks it. The other nodes must therefore recover while one is still away.
func (h *History) judgeBack(violate report) {
	for _, t := range h.tracks() {
		for _, s := range h.stalls(t, t.blockedBy) {
			if s.length() > Bound {
				violate(s.from, "%v did not work for %s: %s", t, seconds(s.length()), h.lastError(t, s))
			}
		}
	}
	for _, r := range h.Select("exit", "") {
		violate(r.End, "%s exited: %s", r.Node, r.Err)
	}
}

// Stuck reports whether an operation has broken the law, and still does not work.
func (h *History) Stuck() bool {
	return slices.ContainsFunc(h.tracks(), func(t track) bool {
		return slices.ContainsFunc(h.stalls(t, t.blockedBy), func(s span) bool { return s.to == h.End && s.length() > Bound })
	})
}

func (h *History) lastError(t track, s span) string {
	for _, r := range slices.Backward(h.Select(t.op, t.node)) {
		if failed(r) && s.from <= r.End && r.End <= s.to {
			return r.Err
		}
	}
	return "no call returned"
}

// Stalled lists the operations that no fault blocks now, and that have no success which began after
// since. With overdue false, it omits those that have already broken the law, so a drill need wait
// only until the list is empty.
func (h *History) Stalled(since time.Duration, overdue bool) (names []string) {
	for _, t := range h.tracks() {
		blocked := h.anyFault(func(f Fault) bool { return f.End == Ongoing && t.blockedBy(f) })
		if blocked || slices.ContainsFunc(h.progress(t), func(r Record) bool { return r.Start >= since }) {
			continue
		}
		// The margin gives the law of honesty some checks to judge.
		const margin = 4 * time.Second
		stalls := h.stalls(t, t.blockedBy)
		if overdue || len(stalls) == 0 || stalls[len(stalls)-1].length() <= Bound+margin {
			names = append(names, t.String())
		}
	}
	return names
}
