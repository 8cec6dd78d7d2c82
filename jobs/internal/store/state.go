package store

import "math"

// State is the column state, which decides whether a job can be claimed.
type State int

// The states. Statements name them as {blocked}, {scheduled} and so on.
const (
	Blocked   State = -1 // waits for other jobs; the first release can cancel it but never runs it
	Scheduled State = 0  // waits for its time or for what its Hold says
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

	ForLinks     Hold = 3 // Blocked until its dependencies are in nines_job_waits
	ForJobs      Hold = 4 // Blocked until its dependencies have succeeded
	ForOrder     Hold = 5 // Blocked until it has the turn of its order key
	ForIsolation Hold = 6 // Scheduled until a node can run it apart from other jobs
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
	"{for_links}": ForLinks, "{for_jobs}": ForJobs, "{for_order}": ForOrder,
	"{for_isolation}": ForIsolation, "{blocked}": Blocked, "{has_turn}": hasTurn, "{in_line}": inLine,
	"{suspect}": SuspectCrashes, "{never}": Never,
}
