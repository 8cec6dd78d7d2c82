package jobs

// The states of a job, as in [Info.State] and [Filter.States]. A job starts as pending and makes
// these transitions:
//
//	pending, retryable -> running    a node claims it
//	pending, retryable -> cancelled  Cancel, Unschedule, OverlapReplace or a failed dependency
//	running -> succeeded             the worker returns nil, or commits CompleteTx
//	running -> warning, discarded    the worker returns Warn or Discard
//	running -> retryable             the attempt fails or its node dies, and another may follow
//	running -> failed                the same, but no attempt follows
//	running -> pending, retryable    Snooze, Shutdown or a lost lease restores the previous state
//	running -> skipped               its schedule is disabled, or its StartDeadline has passed
//	running -> cancelled             another attempt would follow, but Replace has superseded it
//	running -> cancel requested      Cancel or OverlapReplace
//	cancel requested -> cancelled    the attempt ends, unless the worker finishes the job anyway
//	finished, retryable -> pending   Retry
//
// The first four states are unfinished, and the others are finished. A slot that was missed or that
// overlaps an earlier job can start as skipped. The constants are untyped, and their values do not
// change.
const (
	StatePending         = "pending"          // waits for a worker, its time or another job
	StateRunning         = "running"          // claimed by a node
	StateCancelRequested = "cancel requested" // running, and its worker has been asked to stop
	StateRetryable       = "retryable"        // waits for another attempt after a failed one

	StateSucceeded = "succeeded" // the worker has completed the job
	StateWarning   = "warning"   // the worker has completed the job with Warn
	StateFailed    = "failed"    // no attempts are left, or the RetryPolicy gave up
	StateDiscarded = "discarded" // the worker gave up with Discard
	StateCancelled = "cancelled" // cancelled on request, because of a dependency, or superseded
	StateSkipped   = "skipped"   // a schedule's job was missed, overlapped, disabled or too late
)

var finishedStates = []string{StateSucceeded, StateWarning, StateFailed, StateDiscarded, StateCancelled, StateSkipped}
