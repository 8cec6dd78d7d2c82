package model_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// The queue narrow and ratedTenant each have raceRate.
const ratedTenant = "ann"

var raceRate = jobs.RateLimit{Max: 3, Interval: 20 * time.Millisecond}

// never is the tick of an event that has not happened.
const never = math.MaxInt

// enqueue is a call that has inserted, replaced or found a job.
type enqueue struct {
	options
	id              int64
	kind            string
	began, returned int // began is also the version of the arguments
	duplicate       bool
	callback        bool
	closed          int            // when CloseBatch was called
	retried         int            // when Retry was first called, or 0
	changes         map[string]int // counts the calls of "cancel", "retry" and "delete"
}

// try is an attempt as its worker saw it, so it lies within the time for which its job was running.
type try struct {
	job        int64
	version    int
	start, end int
	claimed    time.Time // by the database's clock, or zero if it is unknown
	outcome    outcome
	crashed    bool // its process has crashed, so the result may be lost
}

// record is the history of a race. Its times are ticks of a counter. A call takes effect at an
// unknown tick between its beginning and its return, so the checks conclude only what holds for
// each of those.
type record struct {
	crashes   bool // processes crash during the race
	ticks     int
	lines     history
	enqueues  []*enqueue
	jobs      map[int64]*enqueue // the first call that returned each ID
	order     []int64            // the jobs other than callbacks, as they became known
	lastBatch int64
	tries     []*try // by start
	reports   map[int64][]string
	final     map[int64]jobs.Info
	batches   map[int64]jobs.BatchInfo
}

func newRecord() record {
	return record{
		jobs: map[int64]*enqueue{}, reports: map[int64][]string{},
		final: map[int64]jobs.Info{}, batches: map[int64]jobs.BatchInfo{},
	}
}

func (r *record) log(format string, args ...any) {
	r.lines = append(r.lines, fmt.Sprintf("%5d  ", r.ticks)+fmt.Sprintf(format, args...))
}

func (r *record) add(e *enqueue) {
	r.enqueues = append(r.enqueues, e)
	if r.jobs[e.id] != nil {
		return
	}
	if r.jobs[e.id], e.changes = e, map[string]int{}; e.callback {
		r.lastBatch = e.id
	} else {
		r.order = append(r.order, e.id)
	}
}

// related returns the jobs that share a rule with a job.
func (r *record) related(id int64) (ids []int64) {
	e := r.jobs[id]
	same := func(a, b string) bool { return a != "" && a == b }
	for _, o := range r.jobs {
		if e != nil && (same(e.OrderKey, o.OrderKey) || same(e.LimitKey, o.LimitKey) || same(e.UniqueKey, o.UniqueKey) ||
			o.Batch == id || slices.Contains(e.After.IDs(), o.id)) {
			ids = append(ids, o.id)
		}
	}
	return ids
}

// about returns the lines about a job and the related ones, up to shortly after the job's last.
// With -v it returns all lines.
func (h history) about(id int64, related []int64) string {
	if testing.Verbose() {
		return strings.Join(h, "\n")
	}
	var lines []string
	end := 0
	for _, line := range h {
		found := jobName.FindAllString(line, -1)
		has := func(id int64) bool { return slices.Contains(found, fmt.Sprint("#", id)) }
		if len(found) == 0 || has(id) || slices.ContainsFunc(related, has) {
			if lines = append(lines, line); has(id) {
				end = len(lines)
			}
		}
	}
	end = min(end+10, len(lines))
	return strings.Join(lines[max(end-50, 0):end], "\n")
}

// unsettled returns the oldest job that is unfinished or whose failure was not reported, or 0.
func (r *record) unsettled() int64 {
	for _, id := range slices.Sorted(maps.Keys(r.final)) {
		j := job{state: r.final[id].State}
		failure := j.state == jobs.StateFailed || j.state == jobs.StateDiscarded ||
			j.state == jobs.StateCancelled && r.jobs[id].changes["cancel"] == 0
		if j.unfinished() || failure && len(r.reports[id]) == 0 {
			return id
		}
	}
	return 0
}

func (r *record) triesOf(id int64) []*try {
	return slices.DeleteFunc(slices.Clone(r.tries), func(t *try) bool { return t.job != id })
}

func (r *record) check() {
	if id := r.unsettled(); id != 0 {
		violate("liveness", id, "is %s and was reported %d times", r.final[id].State, len(r.reports[id]))
	}
	for i, t := range r.tries {
		if r.jobs[t.job] == nil {
			violate("state", t.job, "ran, but no enqueue has returned it")
		}
		r.checkOverlap(t, r.tries[:i])
		r.checkPrecedence(t, r.tries[:i])
	}
	for _, e := range r.enqueues {
		r.checkEffect(e)
	}
	for _, e := range r.jobs {
		r.checkEnd(e)
	}
	r.checkRate("tenant rate", func(e *enqueue) bool { return e.Tenant == ratedTenant })
	r.checkRate("queue rate", func(e *enqueue) bool { return e.Queue == narrow })
}

// checkOverlap checks the attempts that were running when t started.
func (r *record) checkOverlap(t *try, earlier []*try) {
	e := r.jobs[t.job]
	atMost := func(rule string, applies bool, limit int, shares func(*enqueue) bool) {
		var running []int64
		for _, o := range earlier {
			if o.end > t.start && shares(r.jobs[o.job]) {
				running = append(running, o.job)
			}
		}
		if applies && len(running) >= limit {
			violate(rule, t.job, "started at %d beside %v", t.start, running)
		}
	}
	atMost("state", true, 1, func(o *enqueue) bool { return o == e })
	atMost("order", e.OrderKey != "", 1, func(o *enqueue) bool { return o.OrderKey == e.OrderKey })
	atMost("limit", e.LimitKey != "", e.LimitMax, func(o *enqueue) bool { return o.LimitKey == e.LimitKey && o.kind == e.kind })
	atMost("cluster limit", e.Queue == narrow, narrowLimit, func(o *enqueue) bool { return o.Queue == narrow })
	atMost("unique", e.UniqueKey == "plain", 1, func(o *enqueue) bool { return o.UniqueKey == e.UniqueKey && o.kind == e.kind })
}

// checkPrecedence checks that t comes after what it must wait for, and before what waits for it.
func (r *record) checkPrecedence(t *try, earlier []*try) {
	e := r.jobs[t.job]
	for _, id := range e.After.IDs() {
		if !slices.ContainsFunc(earlier, func(o *try) bool { return o.job == id && o.end < t.start && o.outcome.success() }) {
			violate("dependency", t.job, "started at %d before job %d succeeded", t.start, id)
		}
	}
	if e.callback && t.start < e.closed {
		violate("batch", t.job, "started while its batch was open")
	}
	if e.changes["retry"] > 0 {
		return
	}
	for _, o := range earlier {
		switch other := r.jobs[o.job]; {
		case o.job == t.job && !o.crashed && o.outcome.success() && e.callback:
			violate("one callback", t.job, "started at %d after it had succeeded", t.start)
		case o.job == t.job && !o.crashed && o.outcome.success():
			violate("state", t.job, "started at %d after it had succeeded", t.start)
		case o.job == e.Batch && !r.mayJoinLate(e) ||
			other.Batch == t.job && o.end > t.start && other.changes["retry"] == 0 && !r.mayJoinLate(other):
			violate("batch", t.job, "started at %d, although job %d started at %d", t.start, o.job, o.start)
		case e.OrderKey != "" && other.OrderKey == e.OrderKey && e.id < other.id && e.returned < r.firstCall(other.id):
			violate("order", t.job, "started at %d after the later job %d", t.start, o.job)
		}
	}
}

// mayJoinLate reports whether e may have been added to a finished batch. That takes a member that
// runs after the batch's end, which the first such member can do only after a retry.
func (r *record) mayJoinLate(e *enqueue) bool {
	return slices.ContainsFunc(r.enqueues, func(o *enqueue) bool {
		return o != e && o.Batch == e.Batch && o.retried != 0 && o.retried < e.returned
	})
}

// firstCall returns the earliest tick at which a job may have been inserted.
func (r *record) firstCall(id int64) int {
	first := never
	for _, e := range r.enqueues {
		if e.id == id {
			first = min(first, e.began)
		}
	}
	return first
}

// disturbed reports whether a caller may have kept a job from running.
func (e *enqueue) disturbed() bool { return e.changes["cancel"]+e.changes["delete"] > 0 }

// checkEffect checks that a call was followed by a run that can see the change it stands for.
func (r *record) checkEffect(e *enqueue) {
	replace := e.Replace || e.Debounce > 0
	if r.jobs[e.id].disturbed() || len(e.After.IDs()) > 0 || e.duplicate && !e.UniqueWhileWaiting {
		return
	}
	for _, t := range r.triesOf(e.id) {
		// Of two concurrent replacements, either may win.
		newer := slices.ContainsFunc(r.enqueues, func(o *enqueue) bool { return o.began == t.version && o.returned > e.began })
		if t.start > e.began && (newer || !replace) {
			return
		}
	}
	if info, kept := r.final[e.id]; r.crashes && (!kept || info.State == jobs.StateFailed) {
		return // its last attempt was claimed, but the worker was never called
	}
	switch {
	case replace:
		violate("replace", e.id, "never ran with the arguments %d or later ones", e.began)
	case e.UniqueWhileWaiting:
		violate("unique while waiting", e.id, "did not start after the call at %d", e.began)
	}
	violate("liveness", e.id, "never ran")
}

// checkEnd checks how a job has ended.
func (r *record) checkEnd(e *enqueue) {
	state, reports := r.final[e.id].State, r.reports[e.id]
	sound := func(id int64) bool { // it has succeeded without ending in any other way
		d := job{state: r.final[id].State}
		return d.succeeded() && len(r.jobs[id].changes) == 0
	}
	mayLoseDependency := slices.ContainsFunc(e.After.IDs(), func(id int64) bool { return !sound(id) })
	superseded := strings.HasPrefix(r.final[e.id].Error, "replaced by") && slices.ContainsFunc(r.enqueues, func(o *enqueue) bool {
		return (o.Replace || o.Debounce > 0) && o.id > e.id && o.kind == e.kind && o.UniqueKey == e.UniqueKey
	})
	if state == jobs.StateCancelled && !e.disturbed() && !mayLoseDependency && !superseded {
		violate("dependency", e.id, "was cancelled without a reason: %s", r.final[e.id].Error)
	}
	if e.changes["retry"] == 0 {
		j := job{state: state}
		if len(reports) > 1 && !r.crashes || len(reports) > 0 && (j.succeeded() || state == jobs.StateCancelled && !mayLoseDependency) {
			violate("failure hook", e.id, "is %s and was reported as %v", state, reports)
		}
	}
	if got, ok := r.batches[e.id]; ok {
		var members int64
		for _, o := range r.jobs {
			if o.Batch == e.id {
				members++
			}
		}
		if got.Open || got.Total != members || got.Succeeded+got.Failed+got.Cancelled != members {
			violate("batch", e.id, "has %d members, but reports %+v", members, got)
		}
	}
}

func (r *record) checkRate(rule string, counts func(*enqueue) bool) {
	tries := slices.DeleteFunc(slices.Clone(r.tries), func(t *try) bool { return t.claimed.IsZero() || !counts(r.jobs[t.job]) })
	slices.SortFunc(tries, func(a, b *try) int { return a.claimed.Compare(b.claimed) })
	for i := raceRate.Max; i < len(tries); i++ {
		if gap := tries[i].claimed.Sub(tries[i-raceRate.Max].claimed); gap < raceRate.Interval {
			violate(rule, tries[i].job, "was the last of %d claims in %v", raceRate.Max+1, gap)
		}
	}
}

// A race cannot be made to break a rule reliably, so each case edits a sound record instead. In it,
// jobs 1 to 4 were enqueued and then succeeded one after another.
func TestPlantedInHistory(t *testing.T) {
	all := func(r *record, o options) {
		for _, e := range r.jobs {
			e.options = o
		}
	}
	overlapping := func(o options) func(*record) {
		return func(r *record) {
			all(r, o)
			r.tries[0].end, r.tries[1].end = never, never
		}
	}
	again := func(o options) func(*record) {
		return func(r *record) { r.add(&enqueue{options: o, id: 1, began: 101, returned: 102, duplicate: !o.Replace}) }
	}
	ended := func(state string, reports ...string) func(*record) {
		return func(r *record) { r.final[1], r.reports[1] = jobs.Info{State: state}, reports }
	}
	for _, c := range []struct {
		rule string
		edit func(*record)
	}{
		{"", func(r *record) { all(r, options{OrderKey: "o", LimitKey: "l", LimitMax: 1, UniqueKey: "plain"}) }},
		{"order", overlapping(options{OrderKey: "o"})},
		{"order", func(r *record) {
			all(r, options{OrderKey: "o"})
			r.tries[0].job, r.tries[1].job = 2, 1
		}},
		{"limit", overlapping(options{LimitKey: "l", LimitMax: 2})},
		{"cluster limit", overlapping(options{Queue: narrow})},
		{"unique", overlapping(options{UniqueKey: "plain"})},
		{"unique while waiting", again(options{UniqueWhileWaiting: true})},
		{"replace", again(options{Replace: true})},
		{"dependency", func(r *record) { r.jobs[2].After, r.tries[0].outcome = jobs.After(1), fail }},
		{"dependency", ended(jobs.StateCancelled, jobs.StateCancelled)},
		{"batch", func(r *record) { r.jobs[1].callback, r.jobs[2].Batch = true, 1 }},
		{"batch", func(r *record) { r.jobs[1].callback, r.jobs[1].closed = true, never }},
		{"batch", func(r *record) { r.batches[1] = jobs.BatchInfo{Total: 1} }},
		{"one callback", func(r *record) { r.jobs[1].callback, r.tries[1].job = true, 1 }},
		{"tenant rate", func(r *record) { all(r, options{Tenant: ratedTenant}) }},
		{"queue rate", func(r *record) { all(r, options{Queue: narrow}) }},
		{"failure hook", ended(jobs.StateFailed, jobs.StateFailed, jobs.StateFailed)},
		{"failure hook", ended(jobs.StateSucceeded, jobs.StateFailed)},
		{"liveness", ended(jobs.StateFailed)},
		{"liveness", ended(jobs.StatePending)},
		{"liveness", func(r *record) { r.tries = r.tries[1:] }},
	} {
		r := newRecord()
		for i := range 4 {
			id := int64(i + 1)
			r.add(&enqueue{id: id, began: 2 * i, returned: 2*i + 1})
			r.tries = append(r.tries, &try{job: id, version: 2 * i, start: 10 + 2*i, end: 11 + 2*i, claimed: epoch, outcome: succeed})
			r.final[id] = jobs.Info{State: jobs.StateSucceeded}
		}
		c.edit(&r)
		if v := catch(r.check); c.rule == "" {
			require.Nil(t, v)
		} else {
			require.NotNil(t, v, c.rule)
			require.Equal(t, c.rule, v.rule, v)
		}
	}
}
