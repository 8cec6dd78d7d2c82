// Package history records what clients and observers saw during a soak run, and judges it.
//
// It imports only the standard library, so that a fault in nines cannot hide itself. All times are
// offsets from the start of the run.
package history

import (
	"slices"
	"time"
)

// The kinds of operation.
const (
	Post     = "post"
	Read     = "read" // of the client's own last post
	Upload   = "upload"
	Download = "download"
	Revoke   = "revoke" // changes a cached entry and invalidates it

	// Delivery is the time from a post's acknowledgement until a subscriber has it. The checker
	// derives these operations.
	Delivery = "delivery"
)

// A History is everything that one run recorded.
type History struct {
	Seed     uint64
	Database string
	Links    string
	Nodes    int
	Rate     int // posts a second of each client
	Length   time.Duration

	Faults      []Fault
	Ops         []Op
	Subscribers []*Subscriber
	Exits       []Exit
	Unready     []Unready
	Ready       []Ready
	Lookups     []Lookup
	Samples     []Sample

	Writes []Write // fenced writes, in the order of their commits
	Slots  []int64 // the due time in seconds of each committed run of a schedule that is due every second
	// The schedule must have run for every second from FirstSlot to LastSlot.
	FirstSlot, LastSlot int64
}

// A Fault is one injected fault, or several at once.
type Fault struct {
	Name       string
	Start, End time.Duration
	Green      time.Duration // when all nodes were green again, or 0 if they never were
	Nodes      []int         // the nodes that it made unhealthy
	Blocks     []string      // the kinds of operation that need a failed component
	Goal       time.Duration // for the longest stall; 0 if there is none
	MaxCrashes int           // how often a poison job may end a process

	// Masked means that the links through the database must hide the fault: it may cause no gap, and
	// no stall above MaxMaskedStall.
	Masked bool `json:",omitempty"`
	// Isolated lists nodes that reach the database but none of their peers, from Start until Healed.
	Isolated []int `json:",omitempty"`
	Healed   time.Duration
	// Either means that Nodes are a pair that is cut in two. One of them must stay ready.
	Either bool  `json:",omitempty"`
	Loss   *Loss `json:",omitempty"`

	Refused    int           // requests above the capacity that got status 503
	RefusalP99 time.Duration // how long they waited for it
}

// A Loss is a period whose commits a failover may have lost.
type Loss struct {
	From, Until time.Duration
	Version     int // of the cached entry, as it survived
}

// An Op is an operation that a client repeated until it succeeded or the run ended.
type Op struct {
	Kind, Client string
	Start, End   time.Duration
	Failures     int // requests that failed
	OK           bool

	Topic  string `json:",omitempty"` // of a post
	Number int    `json:",omitempty"` // of the post, counted per client from 1, or the entry's new version
	Found  bool   `json:",omitempty"` // whether a read returned that post
	Key    string `json:",omitempty"` // of a file
	Sum    string `json:",omitempty"` // of its content; empty if a download found no file
	NoRow  bool   `json:",omitempty"` // the database lacks the post or upload at the end
}

// A Subscriber follows one topic from before the first post until after the last.
type Subscriber struct {
	Name, Topic string
	Events      []Event
}

// An Event is a delivered post or a reported gap.
type Event struct {
	At     time.Duration
	Client string `json:",omitempty"`
	Number int    `json:",omitempty"`
	Gap    bool   `json:",omitempty"`
	Filled bool   `json:",omitempty"` // the gap promises that the missed posts follow
}

// An Exit is the end of a process that the test did not stop.
type Exit struct {
	At     time.Duration
	Node   int
	Poison bool // the poison job ended it
	Detail string
}

// Unready is a readiness probe that a running node failed.
type Unready struct {
	At, Until time.Duration // the probe's start and end
	Node      int
	Reason    string
}

// Ready is a readiness probe that a node passed.
type Ready struct {
	At, Until time.Duration
	Node      int
}

// A Lookup is one node's response to a request for the cached entry.
type Lookup struct {
	At      time.Duration // when the request was sent
	Until   time.Duration // when the response arrived
	Node    int
	Version int
	Cached  bool // the node did not query the database
}

// A Write is a row that a leader committed under its term.
type Write struct {
	Term int64
	Node string
}

// A Sample holds resource gauges, by name, at one time.
type Sample struct {
	At     time.Duration
	Gauges map[string]float64
}

// Memory is the gauge of the largest resident size of any node, in bytes. Other gauges come from a
// node that is never restarted, and from the database.
const Memory = "resident bytes"

// undone reports whether the database had lost the commit of op by the time t. That takes both a
// lossy failover during which op ran, and the database's own word that its effect is missing.
func (h *History) undone(op Op, t time.Duration) bool {
	return slices.ContainsFunc(h.Faults, func(f Fault) bool {
		l := f.Loss
		return l != nil && op.End >= l.From && op.Start <= l.Until && t >= l.Until &&
			(op.NoRow || op.Kind == Revoke && op.Number > l.Version && !h.repeated(op, l))
	})
}

// repeated reports whether a revocation outlasted a loss, and the new master then had its version.
func (h *History) repeated(op Op, loss *Loss) bool {
	return op.End > loss.Until && slices.ContainsFunc(h.Lookups, func(l Lookup) bool {
		return l.At > op.End && !l.Cached && l.Version == op.Number
	})
}

// faultAt returns the fault that was in effect at t, or from which the cluster was recovering.
func (h *History) faultAt(t time.Duration) *Fault {
	for i := range h.Faults {
		if f := &h.Faults[i]; f.Start <= t && (t <= f.Green || f.Green == 0) {
			return f
		}
	}
	return nil
}
