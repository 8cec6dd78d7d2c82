package laws

import (
	"fmt"
	"slices"
	"time"
)

// judgeSafe checks the guarantees of the package comments.
func (h *History) judgeSafe(violate report) {
	for _, r := range h.Records {
		if r.Wrong != "" {
			violate(r.End, "%s on %s: %s", r.Op, r.Node, r.Wrong)
		}
	}
	h.judgeLedger(violate)
	h.judgeReads(violate)
	h.judgeOnce(violate)
	h.judgeForwarding(violate)
	h.judgeAttempts(violate)
	h.judgeDeliveries(violate)
	if h.Stuck() {
		return // That breaks the second law, and the work that still waits is not known to be lost.
	}
	for _, r := range h.Unfinished() {
		violate(r.End, "%s", r.Err)
	}
}

// judgeLedger requires that effects happen once, that acknowledged ones last, and that terms do not
// interleave.
func (h *History) judgeLedger(violate report) {
	rows, terms := map[Row]bool{}, map[string]int64{}
	for _, row := range h.Ledger {
		key := Row{Kind: row.Kind, Name: row.Name}
		if rows[key] && !h.driverMayRepeat(row) {
			violate(h.End, "%s %s took effect twice", row.Kind, row.Name)
		}
		if last := terms[row.Kind]; row.Term < last || row.Kind == "mutex" && row.Term == last {
			violate(h.End, "%s %s was written with term %d after term %d", row.Kind, row.Name, row.Term, last)
		}
		rows[key], terms[row.Kind] = true, max(terms[row.Kind], row.Term)
	}
	for _, op := range []string{"queries", "commit", "transaction", "long commit", "jobs", "schedule", "fenced", "last term", "mutex"} {
		kind := op
		if op == "last term" {
			kind = "fenced"
		}

		acknowledged := map[string]bool{}
		for _, r := range h.successes(op, "") {
			wrote := r.Name != ""
			if wrote && !rows[Row{Kind: kind, Name: r.Name}] {
				violate(r.End, "%s %s was acknowledged, but its row is missing", op, r.Name)
			}
			// The row of a job's later attempt would otherwise hide that an earlier one was lost.
			if acknowledged[r.Name] {
				violate(r.End, "%s %s was acknowledged twice", op, r.Name)
			}
			acknowledged[r.Name] = true
		}
	}
	for _, r := range h.Select("outbox", "") {
		if !rows[Row{Kind: "commit", Name: r.Name}] {
			violate(r.End, "message %s reached %s, but was never committed", r.Name, r.Node)
		}
	}
}

// driverMayRepeat reports whether a row is from a plain statement whose connection a fault may have
// broken. database/sql then sends the statement again, unless it goes through a router.
func (h *History) driverMayRepeat(row Row) bool {
	if row.Kind != "queries" || !h.RepeatsWrites {
		return false
	}
	return slices.ContainsFunc(h.Select("queries", ""), func(r Record) bool {
		return r.Name == row.Name && !h.Spares(r.Op, r.Node, r.Start, r.End)
	})
}

// judgeReads requires that no call sees a term, value or cache entry that was outdated when it
// began.
func (h *History) judgeReads(violate report) {
	for _, rule := range []struct {
		read, write, text string
		floor             func(write Record) int64
	}{
		{"leader", "leader", "led after a later leader had begun", func(w Record) int64 { return w.Value }},
		{"holder", "holder", "held a mutex after a later holder had begun", func(w Record) int64 { return w.Value }},
		{"duty", "duty", "held a mutex after a later holder had begun", func(w Record) int64 { return w.Value }},
		{"lookup", "cache", "returned an invalidated entry", func(w Record) int64 { return int64(w.Start) }},
		{"values", "values", "read an outdated value", func(w Record) int64 {
			if w.Name == "swapped" {
				return w.Value + 1
			}
			return w.Value
		}},
	} {
		writes := h.successes(rule.write, "")
		for _, read := range h.successes(rule.read, "") {
			for _, write := range writes {
				if write.End < read.Start && read.Value < rule.floor(write) {
					violate(read.End, "%s %s; see %s at %s", read.Node, rule.text, write.Node, seconds(write.End))
					break
				}
			}
		}
	}
}

// judgeOnce requires that a swap, a limited call, a forwarded request and a job with one attempt
// each happen at most once.
func (h *History) judgeOnce(violate report) {
	seen := map[string]bool{}
	for _, r := range h.Records {
		if r.Name == "swapped" || r.Name == "allowed" || r.Op == "proxied" || r.Op == "forwarded" || r.Op == "batch start" {
			key := fmt.Sprintf("%s %s %d", r.Op, r.Name, r.Value)
			if seen[key] {
				violate(r.End, "%q happened twice", key)
			}
			seen[key] = true
		}
	}
}

// judgeForwarding requires that a request which was sent to another node, and has succeeded, has run.
func (h *History) judgeForwarding(violate report) {
	for _, route := range []route{{"proxy", "proxied"}, {"forward", "forwarded"}} {
		ran := map[string]bool{}
		for _, r := range h.Select(route.receive, "") {
			ran[r.Name] = true
		}

		for _, r := range h.successes(route.send, "") {
			if !ran[r.Name] {
				violate(r.End, "%s %s has succeeded, but no handler has run", r.Op, r.Name)
			}
		}
	}
}

// judgeAttempts requires that only the last attempt at a job completes it.
func (h *History) judgeAttempts(violate report) {
	last := map[string]int64{}
	for _, r := range h.Select("attempt", "") {
		last[r.Name] = max(last[r.Name], r.Value)
	}

	for _, r := range h.successes("jobs", "") {
		if r.Value < last[r.Name] {
			violate(r.End, "attempt %d completed job %s, which also had attempt %d", r.Value, r.Name, last[r.Name])
		}
	}
}

// Unfinished returns the jobs, slots and messages that were due by the end of the recovery, and
// have not arrived. The Err of each record says what is missing.
func (h *History) Unfinished() (missing []Record) {
	until := max(h.lastEnd(), h.Settled)
	done := map[string]bool{}
	for _, row := range h.Ledger {
		if row.Kind == "jobs" || row.Kind == "schedule" {
			done[row.Name] = true
		}
	}
	for _, r := range h.successes("enqueue", "") {
		if r.Start <= until && !done[r.Name] {
			r.Err = fmt.Sprintf("job %s was enqueued, but has not run", r.Name)
			missing = append(missing, r)
		}
	}

	// The schedule has a slot in every second, and catches up on all of them.
	for at := h.Start; at <= until; at += time.Second {
		if slot := h.Epoch.Add(at).UTC().Format(time.RFC3339); !done[slot] {
			missing = append(missing, Record{End: at, Err: fmt.Sprintf("slot %s has not run", slot)})
		}
	}

	return append(missing, h.undelivered(until)...)
}
