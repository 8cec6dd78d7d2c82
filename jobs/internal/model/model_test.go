package model_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/jobs"
)

// The settings that the model and the Runners share.
const (
	keep         = 2 * time.Minute
	retryDelay   = 3 * time.Second
	snoozeDelay  = 2 * time.Second
	hookDelay    = time.Minute
	rateInterval = 10 * time.Second
	narrow       = "narrow" // the queue with a cluster limit
	narrowLimit  = 2
	maxAttempts  = 3
)

var keepByState = map[string]time.Duration{jobs.StateFailed: 2 * keep, jobs.StateWarning: keep / 2}

var queues = []string{"default", narrow}

// violation is a broken rule. The checks panic with it, and catch recovers it.
type violation struct {
	rule string
	job  int64
	text string
}

func (v *violation) Error() string { return fmt.Sprintf("rule %q: job %d %s", v.rule, v.job, v.text) }

func violate(rule string, job int64, format string, args ...any) {
	panic(&violation{rule, job, fmt.Sprintf(format, args...)})
}

func catch(fn func()) (v *violation) {
	defer func() {
		if p := recover(); p != nil {
			var ok bool
			if v, ok = p.(*violation); !ok {
				panic(p)
			}
		}
	}()
	fn()
	return nil
}

// fact is an event that the library notices asynchronously. It is possible once its condition has
// held, and certain once a Step has returned while it held. Safety is checked against what is
// possible, and liveness against what is certain.
type fact struct{ possible, certain bool }

// job is what the model knows about a job.
type job struct {
	jobs.EnqueueOptions // RunAt and UniqueKey are kept up to date
	id                  int64
	kind, schedule      string
	version             int // identifies the arguments

	state           string // of a deleted job, its last outcome
	attempt         int
	crashes         int       // in a row
	position        int       // the last checkpoint, or 0
	since, finished time.Time // since is its creation or its last start
	deleted         bool
	lostKey         string // set while it is superseded
	rekeyed         bool   // it has got another order key during this attempt
	orphan          bool   // its node has crashed
	fresh           bool   // no rule has delayed it, so it has been ready since it was enqueued

	dependencies []*dependency
	turn         fact // of its order key

	callback, open bool
	members        []*job
	fired          fact

	hookDue time.Time // when OnFailure has to be called, or zero
}

type dependency struct {
	on        *job
	succeeded fact
	mayFail   bool // the waiting job may have seen it end without success
}

func (j *job) waiting() bool { return j.state == jobs.StatePending || j.state == jobs.StateRetryable }
func (j *job) running() bool {
	return j.state == jobs.StateRunning || j.state == jobs.StateCancelRequested
}
func (j *job) unfinished() bool { return j.waiting() || j.running() }
func (j *job) succeeded() bool  { return j.state == jobs.StateSucceeded || j.state == jobs.StateWarning }
func (j *job) suspect() bool    { return j.crashes >= 2 }

// impliedOrder begins the order key that the jobs which replace each other share by default.
const impliedOrder = "implied "

func (j *job) shownOrderKey() string {
	if strings.HasPrefix(j.OrderKey, impliedOrder) {
		return ""
	}
	return j.OrderKey
}

func (j *job) sharesLimit(o *job) bool {
	return o != j && j.LimitKey != "" && o.LimitKey == j.LimitKey && o.kind == j.kind
}

// complete reports whether j is the callback of a closed batch whose members have ended.
func (j *job) complete() bool {
	return j.callback && !j.open && !slices.ContainsFunc(j.members, (*job).unfinished)
}

// active reports whether a member of the batch j is running and may add jobs.
func (j *job) active() bool {
	return j.state != jobs.StateCancelled && slices.ContainsFunc(j.members, (*job).running)
}

// window has the starts of a queue or a tenant.
type window struct {
	all, limited []time.Time // limited has those since the limit was set
}

// model is the state that the documentation prescribes. It does no I/O.
type model struct {
	now     time.Time
	jobs    []*job // by ID
	periods map[string]int64
	slots   map[time.Time]bool

	paused                    map[string]bool
	queueRates, tenantRates   map[string]int
	queueStarts, tenantStarts map[string]window
}

func newModel(now time.Time) *model {
	return &model{
		now: now, periods: map[string]int64{}, slots: map[time.Time]bool{}, paused: map[string]bool{},
		queueRates: map[string]int{}, tenantRates: map[string]int{},
		queueStarts: map[string]window{}, tenantStarts: map[string]window{},
	}
}

func (m *model) where(match func(*job) bool) (found []*job) {
	for _, j := range m.jobs {
		if !j.deleted && match(j) {
			found = append(found, j)
		}
	}
	return found
}

func (m *model) first(match func(*job) bool) *job {
	if found := m.where(match); len(found) > 0 {
		return found[0]
	}
	return nil
}

// job returns a job that has not been deleted, or nil.
func (m *model) job(id int64) *job { return m.first(func(j *job) bool { return j.id == id }) }

func (m *model) holder(kind, key string) *job {
	return m.first(func(j *job) bool { return key != "" && j.UniqueKey == key && j.kind == kind && j.unfinished() })
}

// line returns the unfinished jobs of an order key.
func (m *model) line(key string) []*job {
	return m.where(func(j *job) bool { return key != "" && j.OrderKey == key && j.unfinished() })
}

func hasTurn(j *job) bool { return j.turn.certain }

// add records a new job.
func (m *model) add(id int64, kind string, version int, o jobs.EnqueueOptions) *job {
	if n := len(m.jobs); n > 0 && id <= m.jobs[n-1].id {
		violate("unique", id, "was returned as a new job")
	}
	j := &job{EnqueueOptions: o, id: id, kind: kind, version: version, state: jobs.StatePending, since: m.now}
	j.RunAt = m.dueTime(o)
	j.fresh = !j.RunAt.After(m.now) && o.LimitKey == "" && o.OrderKey == "" && len(o.After.IDs()) == 0
	if o.UniquePeriod > 0 {
		m.periods[m.period(kind, o)], j.UniqueKey = id, ""
	}
	for _, id := range o.After.IDs() {
		on := m.job(id)
		if on == nil {
			on = &job{id: id, state: jobs.StateCancelled, deleted: true}
		}
		j.dependencies = append(j.dependencies, &dependency{on: on})
	}
	if b := m.job(o.Batch); b != nil {
		// A running member may also add jobs to a batch that has fired.
		if !b.active() {
			b.fired = fact{}
		}
		b.members = append(b.members, j)
	}
	m.jobs = append(m.jobs, j)
	return j
}

func (m *model) dueTime(o jobs.EnqueueOptions) time.Time {
	if o.RunAt.IsZero() {
		return m.now.Add(o.Debounce)
	}
	return o.RunAt
}

func (m *model) period(kind string, o jobs.EnqueueOptions) string {
	return fmt.Sprint(kind, o.UniqueKey, m.dueTime(o).Truncate(o.UniquePeriod).Unix())
}

func (m *model) replace(j *job, version int, o jobs.EnqueueOptions) {
	j.version, j.RunAt, j.Queue, j.Tenant, j.position = version, m.dueTime(o), o.Queue, o.Tenant, 0
	if latest := j.since.Add(o.MaxDebounce); o.MaxDebounce > 0 && latest.Before(j.RunAt) {
		j.RunAt = latest
	}
	j.Priority, j.MaxAttempts = o.Priority, o.MaxAttempts
	j.state, j.attempt, j.crashes, j.fresh = jobs.StatePending, 0, 0, false
}

// end finishes a job. failure says that the hook has to report it.
func (m *model) end(j *job, state string, failure bool) {
	j.state, j.finished, j.turn, j.fresh = state, m.now, fact{}, false
	if failure {
		j.hookDue = m.now
	}
}

func (m *model) cancel(j *job) {
	if j.waiting() {
		m.end(j, jobs.StateCancelled, false)
	} else if j.running() {
		j.state = jobs.StateCancelRequested
	}
}

func (m *model) delete(j *job) {
	m.cancel(j)
	j.deleted, j.hookDue = true, time.Time{}
}

// retry makes a job due. A finished job has to pass all of its rules again.
func (m *model) retry(j *job) {
	if j.succeeded() {
		j.position = 0
	}
	if !j.unfinished() {
		for _, d := range j.dependencies {
			*d = dependency{on: d.on}
		}
		j.open, j.fired, j.hookDue, j.lostKey = false, fact{}, time.Time{}, ""
	}
	j.state, j.RunAt, j.attempt, j.crashes = jobs.StatePending, m.now, 0, 0
}

// rescue ends the attempts of crashed nodes. Each of those ran one job, which takes the blame.
func (m *model) rescue() {
	for _, j := range m.where(func(j *job) bool { return j.orphan }) {
		j.orphan = false
		switch {
		case j.state == jobs.StateCancelRequested:
			m.end(j, jobs.StateCancelled, false)
		case j.attempt >= j.MaxAttempts:
			m.end(j, jobs.StateFailed, true)
		case j.lostKey != "":
			m.end(j, jobs.StateCancelled, false)
		default:
			j.state = jobs.StateRetryable
			if j.crashes++; j.suspect() {
				j.RunAt = m.now.Add(10 * time.Second << (j.crashes - 2))
			}
		}
	}
}

// notice records the facts that the last change has made possible.
func (m *model) notice() {
	for _, j := range m.where((*job).waiting) {
		for _, d := range j.dependencies {
			d.succeeded.possible = d.succeeded.possible || d.on.succeeded()
			d.mayFail = d.mayFail || !d.succeeded.certain && !d.on.unfinished() && !d.on.succeeded()
		}
		j.fired.possible = j.fired.possible || j.complete()
		if line := m.line(j.OrderKey); len(line) > 0 && line[0] == j && !slices.ContainsFunc(line, hasTurn) {
			j.turn.possible = true
		}
	}
}

// settle records that a Step has returned, which has noticed everything.
func (m *model) settle() {
	for _, j := range m.where((*job).waiting) {
		for _, d := range j.dependencies {
			if d.mayFail = false; d.on.succeeded() {
				d.succeeded.certain = true
			} else if !d.on.unfinished() && !d.succeeded.possible {
				violate("liveness", j.id, "still waits for job %d, which is %s", d.on.id, d.on.state)
			}
		}
		j.fired.certain = j.fired.certain || j.complete()
		rival := func(o *job) bool { return o != j && o.turn.possible }
		if j.turn.possible && j.dependenciesMet() && !slices.ContainsFunc(m.line(j.OrderKey), rival) {
			j.turn.certain = true
		}
	}
	m.notice()
}

func (j *job) dependenciesMet() bool {
	return !slices.ContainsFunc(j.dependencies, func(d *dependency) bool { return !d.succeeded.certain })
}

func (m *model) isPaused(queue string) bool { return m.paused[queue] || m.paused["*"] }

func (m *model) tenantRate(tenant string) int {
	if n := m.tenantRates[tenant]; n > 0 || tenant == "" {
		return n
	}
	return m.tenantRates["*"]
}

// full reports whether the starts use up a rate limit.
func (m *model) full(starts []time.Time, limit int) bool {
	return limit > 0 && len(starts) >= limit && m.now.Sub(starts[len(starts)-limit]) < rateInterval
}

// forgetStarts drops the starts that a removed rate limit need not remember.
func (m *model) forgetStarts() {
	for queue, w := range m.queueStarts {
		if m.queueRates[queue] == 0 {
			m.queueStarts[queue] = window{all: w.all}
		}
	}
	for tenant, w := range m.tenantStarts {
		if m.tenantRate(tenant) == 0 {
			m.tenantStarts[tenant] = window{all: w.all}
		}
	}
}

func (m *model) clusterFull(queue string) bool {
	return queue == narrow && len(m.where(func(o *job) bool { return o.running() && o.Queue == narrow })) >= narrowLimit
}

// forbids returns a rule that certainly forbids j to start, or "".
func (m *model) forbids(j *job) string {
	switch {
	case !j.waiting() && j.callback:
		return "one callback"
	case !j.waiting():
		return "state"
	case j.RunAt.After(m.now):
		return "due time"
	case slices.ContainsFunc(j.dependencies, func(d *dependency) bool { return !d.succeeded.possible }):
		return "dependency"
	case j.OrderKey != "" && !j.turn.possible:
		return "order"
	case j.callback && !j.fired.possible:
		return "batch"
	case m.isPaused(j.Queue):
		return "pause"
	case j.LimitKey != "" && len(m.where(func(o *job) bool { return o.running() && j.sharesLimit(o) })) >= j.LimitMax:
		return "limit"
	case m.clusterFull(j.Queue):
		return "cluster limit"
	case m.full(m.queueStarts[j.Queue].limited, m.queueRates[j.Queue]):
		return "queue rate"
	case m.full(m.tenantStarts[j.Tenant].limited, m.tenantRate(j.Tenant)):
		return "tenant rate"
	case j.schedule != "" && m.first(func(o *job) bool { return o.schedule != "" && o.running() }) != nil:
		return "overlap"
	}
	return ""
}

// throttled reports whether a limit of j's queue or tenant may keep it from being claimed.
func (m *model) throttled(j *job) bool {
	return m.clusterFull(j.Queue) || m.full(m.queueStarts[j.Queue].all, m.queueRates[j.Queue]) ||
		m.full(m.tenantStarts[j.Tenant].all, m.tenantRate(j.Tenant))
}

// ready returns the jobs of a queue and a tenant that certainly wait only for room in the queue.
func (m *model) ready(queue, tenant string) []*job {
	if m.full(m.tenantStarts[tenant].all, m.tenantRate(tenant)) {
		return nil
	}
	return m.where(func(j *job) bool { return j.fresh && j.Queue == queue && j.Tenant == tenant })
}

// runnable reports whether nothing can keep j from a node that does not serve the queues in off.
func (m *model) runnable(j *job, off map[string]bool) bool {
	if m.forbids(j) != "" || m.throttled(j) || off[j.Queue] || !j.dependenciesMet() ||
		j.OrderKey != "" && !j.turn.certain || j.callback && !j.fired.certain {
		return false
	}
	if j.schedule != "" {
		return len(m.where(func(o *job) bool { return o.schedule != "" && o.unfinished() })) == 1
	}
	// A job that was admitted holds a place while it waits for a worker, unless its queue is paused.
	places := m.where(func(o *job) bool {
		admitted := o.waiting() && !o.RunAt.After(m.now) && !m.isPaused(o.Queue)
		return j.sharesLimit(o) && (o.running() || admitted && (m.throttled(o) || off[o.Queue]))
	})
	return j.LimitKey == "" || len(places) < j.LimitMax
}

// start records an attempt that the rules allow.
func (m *model) start(j *job) {
	j.state, j.fresh, j.fired = jobs.StateRunning, false, fact{true, true}
	j.attempt, j.since = j.attempt+1, m.now
	for _, d := range j.dependencies {
		d.succeeded.certain, d.mayFail = true, false
	}
	for _, o := range m.line(j.OrderKey) {
		o.turn = fact{o == j, o == j}
	}
	record := func(w window) window { return window{append(w.all, m.now), append(w.limited, m.now)} }
	m.queueStarts[j.Queue], m.tenantStarts[j.Tenant] = record(m.queueStarts[j.Queue]), record(m.tenantStarts[j.Tenant])
	m.forgetStarts()
}

func (j *job) progress() jobs.BatchInfo {
	b := jobs.BatchInfo{Open: j.open && j.unfinished(), Total: int64(len(j.members))}
	for _, member := range j.members {
		switch {
		case member.unfinished():
			b.Unfinished++
		case member.succeeded():
			b.Succeeded++
		case member.state == jobs.StateCancelled:
			b.Cancelled++
		default:
			b.Failed++
		}
	}
	return b
}
