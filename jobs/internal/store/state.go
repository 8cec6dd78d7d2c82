package store

import "math"

// State is the column state, which decides whether a job can be claimed. Users see the column
// outcome instead. These are the transitions, with the methods that make them:
//
//	new       -> Blocked, Scheduled, Ready  Insert, InsertMany, InsertSlots, RunNow
//	new       -> Done                       InsertSlots, for a skipped slot
//	Blocked   -> Scheduled, Ready           Link, Settle, CloseBatch
//	Scheduled -> Ready                      Promote, Settle, RetryMany, Insert with Replace
//	Ready     -> Scheduled                  Settle, for a paused queue; Insert with Replace
//	Ready     -> Running                    Claim
//	Scheduled -> Running                    Claim, for a suspect
//	Running   -> Done                       Complete, Succeed, Finish, Rescue
//	Running   -> Scheduled                  Finish, for a retry or a snooze
//	Running   -> Ready                      Rescue, Release, Finish for an interrupted attempt;
//	                                        a suspect becomes Scheduled instead
//	Done      -> Blocked, Scheduled, Ready  RetryMany
//
// Cancellation moves a job from any waiting state to Done. For a Running job it only sets the
// column cancel, and the job then becomes Done wherever it would have returned to its queue. So
// does a superseded job.
//
// The invariants are:
//
//   - Only Claim makes a job Running. It sets the owner and increments the column attempt, which
//     never decreases, so an [Attempt] identifies one claim.
//   - A job leaves Running only through a statement that compares its owner.
//   - The owner has a row in nines_job_nodes at the claim. If that row is deleted, the job is an
//     [Orphan], and any node may rescue it.
//   - attempt-uncounted is the number of attempts that count against the job's maximum.
type State int

// The states. Statements name them as {blocked}, {scheduled} and so on.
const (
	Blocked   State = -1 // waits for other jobs
	Scheduled State = 0  // waits for its time or for the condition that its Hold names
	Ready     State = 1  // can be claimed
	Running   State = 2  // belongs to the process in the column owner
	Done      State = 3  // has finished, with any outcome
)

// Hold is the column held, which names the condition that a job waits for besides its time.
type Hold int

// The holds. Statements name them as {no_hold}, {for_slot} and so on.
const (
	NoHold   Hold = 0
	ForSlot  Hold = 1 // until no other job of its schedule is older or active
	ForLimit Hold = 2 // it is due, and waits until its limit key has room

	ForLinks     Hold = 3 // Blocked until Link has seen its dependencies and order key
	ForJobs      Hold = 4 // Blocked until its dependencies have succeeded
	ForOrder     Hold = 5 // Blocked until it has the turn of its order key
	ForIsolation Hold = 6 // Scheduled until a node can run it apart from other jobs
	ForMembers   Hold = 7 // Blocked as the callback of an open batch
	ForBatch     Hold = 8 // Blocked as the callback of a closed batch
	ForQueue     Hold = 9 // Scheduled, with a limit key, until its queue is resumed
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

// Never is the time of an event that will not happen.
const Never int64 = math.MaxInt64

var constants = map[string]any{
	"{scheduled}": Scheduled, "{ready}": Ready, "{running}": Running, "{done}": Done,
	"{no_hold}": NoHold, "{for_slot}": ForSlot, "{for_limit}": ForLimit,
	"{for_links}": ForLinks, "{for_jobs}": ForJobs, "{for_order}": ForOrder,
	"{for_isolation}": ForIsolation, "{blocked}": Blocked, "{has_turn}": hasTurn, "{in_line}": inLine,
	"{for_members}": ForMembers, "{for_batch}": ForBatch, "{for_queue}": ForQueue,
	"{changed}": topicChanged, "{cancel}": topicCancel, "{failed}": topicFailed, "{verdict}": topicVerdict,
	"{superseded}": topicSuperseded, "{deleted}": topicDeleted, "{suspect}": SuspectCrashes, "{never}": Never,
}
