// Package laws judges the history of a drill by four laws. It knows no setup and no event: an event
// only states, as a [Fault], what it has itself taken away.
//
// It imports only the standard library, so that a fault in nines cannot hide itself. All times are
// offsets from the start of the drill.
package laws

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Bound is how long a part may go without progress before it must be back, or fail its check.
const Bound = 15 * time.Second

// Ongoing is the End of a fault that has not ended.
const Ongoing = time.Duration(math.MaxInt64 / 2)

// The names of the laws.
const (
	Safe   = "safe"
	Back   = "back"
	Guest  = "guest"
	Honest = "honest"
)

// A History is everything that one drill has recorded.
type History struct {
	Epoch       time.Time
	Start, End  time.Duration // of the judged time, before which the cluster has formed
	Settled     time.Duration // when the wait for the recovery ended; later work may be in flight at End
	Nodes, Web  []string      // all nodes, and those that are not workers
	Lacks       []string      // the operations that this release of the program does not have
	MaxSessions int           // what the pools allow together

	Faults  []Fault
	Records []Record // in the order of their arrival
	Ledger  []Row    // the application's table, in the order of its IDs
}

// A Record is one finished call of the program, or one observation.
type Record struct {
	Node, Op   string
	Start, End time.Duration
	Name       string `json:",omitempty"` // of the message, job, row or check
	Value      int64  `json:",omitempty"`
	Err        string `json:",omitempty"`
	Wrong      string `json:",omitempty"` // how a result differs from what the caller has stored
}

// A Row is a committed effect.
type Row struct {
	Kind, Name string // the Op and Name of the call that wrote it
	Term       int64
}

// A Fault says what an event has taken away, from which nodes, and when.
type Fault struct {
	Name       string
	Start, End time.Duration
	Node       string   // empty if all nodes share it
	Blocks     []string // the operations that need what it takes, and so may wait or fail
	Ends       []string // the operations whose statements it ends or refuses
	Errors     []string // texts by which a driver says that this fault has ended a statement in flight
	Stops      bool     // the process does not run
}

func (f Fault) concerns(node string) bool { return f.Node == "" || f.Node == node }

func (f Fault) overlaps(from, to time.Duration) bool { return f.Start <= to && from <= f.End }

// A Violation is one breach of a law.
type Violation struct {
	Law  string
	At   time.Duration
	Text string
}

func (v Violation) String() string { return fmt.Sprintf("%s: at %s, %s", v.Law, seconds(v.At), v.Text) }

// A report collects the violations of one law.
type report func(at time.Duration, format string, args ...any)

// Judge returns the violations of all laws.
func (h *History) Judge() (all []Violation) {
	under := func(law string) report {
		return func(at time.Duration, format string, args ...any) {
			all = append(all, Violation{law, at, fmt.Sprintf(format, args...)})
		}
	}
	h.judgeSafe(under(Safe))
	h.judgeBack(under(Back))
	h.judgeGuest(under(Guest))
	h.judgeHonest(under(Honest))
	return all
}

// Select returns the records of an operation on a node, or on all nodes if node is empty.
func (h *History) Select(op, node string) (records []Record) {
	for _, r := range h.Records {
		if r.Op == op && (node == "" || r.Node == node) {
			records = append(records, r)
		}
	}
	return records
}

func (h *History) successes(op, node string) []Record {
	return slices.DeleteFunc(h.Select(op, node), failed)
}

func failed(r Record) bool { return r.Err != "" }

func (h *History) anyFault(match func(Fault) bool) bool { return slices.ContainsFunc(h.Faults, match) }

// lastEnd returns the latest time at which a fault has ended.
func (h *History) lastEnd() (end time.Duration) {
	for _, f := range h.Faults {
		if f.End != Ongoing {
			end = max(end, f.End)
		}
	}
	return end
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
