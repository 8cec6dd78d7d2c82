package jobs

import (
	"fmt"
	"maps"
	"sync"
	"time"
)

// faults holds the last database error of each background operation, for Check.
type faults struct {
	mu   sync.Mutex
	byOp map[string]fault
}

type fault struct {
	err       error
	at        time.Time
	permanent bool
}

// add records a failure and reports whether it is news. An outage fails all operations, so only the
// first of them is. A permanent error always is, unless it repeats.
func (f *faults) add(op string, err error, permanent bool) (news bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	news = len(f.byOp) == 0 || permanent && !f.byOp[op].permanent
	if f.byOp == nil {
		f.byOp = map[string]fault{}
	}
	f.byOp[op] = fault{err, time.Now(), permanent}
	return news
}

// clear records that an operation has succeeded.
func (f *faults) clear(op string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byOp, op)
}

// expire is called after an accepted heartbeat, which shows that an outage is over. That says
// nothing about permanent errors, so they stay until they have not recurred for the given time.
func (f *faults) expire(age time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byOp, func(_ string, x fault) bool { return !x.permanent || time.Since(x.at) > age })
}

// latest returns the newest error, or nil.
func (f *faults) latest() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var newest fault
	for _, x := range f.byOp {
		if x.at.After(newest.at) {
			newest = x
		}
	}
	return newest.err
}

// fault logs a database error of a background operation and keeps it for Check.
func (r *Runner) fault(what string, err error) {
	r.counters.faults.Add(1)
	r.mu.Lock()
	r.lease.troubled = time.Now()
	r.mu.Unlock()
	err = fmt.Errorf("%s: %w", what, r.explainTimeout(err))
	if r.faults.add(what, err, r.d.Permanent(err)) {
		r.log.Warn("jobs: database operation failed", "doing", what, "error", err)
	} else {
		r.log.Debug("jobs: database operation failed again", "doing", what, "error", err)
	}
}
