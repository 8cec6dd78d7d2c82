package store

import "math"

// State is the column state, which decides whether a job can be claimed.
type State int

// The states. Statements name them as {scheduled}, {ready}, {running} and {done}.
const (
	Scheduled State = 0 // waits for its time or for what its Hold says
	Ready     State = 1
	Running   State = 2
	Done      State = 3
)

// Hold is the column held, which says what a job waits for besides its time.
type Hold int

// The holds. Statements name them as {no_hold}, {for_slot} and so on.
const (
	NoHold   Hold = 0
	ForSlot  Hold = 1 // until no older job of its schedule is left
	ForLimit Hold = 2 // it is due, and waits until its limit key has room
)

// The values of the column outcome, which is the state that users see.
const (
	OutPending   = "pending"
	OutRunning   = "running"
	OutRetryable = "retryable"
	OutSucceeded = "succeeded"
	OutWarning   = "warning"
	OutFailed    = "failed"
	OutSkipped   = "skipped"
	OutCancelled = "cancelled"
	OutDiscarded = "discarded"

	OutSnoozed         = "snoozed"          // stored as pending or retryable
	OutCancelRequested = "cancel requested" // stored as running, with cancel=1
)

// Never is a time that does not come.
const Never int64 = math.MaxInt64

var constants = map[string]any{
	"{scheduled}": Scheduled, "{ready}": Ready, "{running}": Running, "{done}": Done,
	"{no_hold}": NoHold, "{for_slot}": ForSlot, "{for_limit}": ForLimit,
	"{never}": Never,
}
