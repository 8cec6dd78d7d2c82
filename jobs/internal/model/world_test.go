package model_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/timing"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/jobstest"
)

// world keeps a database and the model in lockstep. Each node calls Step on a goroutine of its own,
// and its workers block until the test ends their attempts. Several jobs can thus be running, but
// only one goroutine acts at a time.
type world struct {
	*model
	t     *testing.T
	ctx   context.Context
	db    *sqlx.DB
	clock *jobstest.Clock
	plant plant

	caller    *jobs.Runner // has no workers and never steps
	nodes     []*node
	steps     sync.WaitGroup
	versions  int
	scheduled bool
	history   history

	hookFails bool        // the hook returns errors
	reports   []jobs.Info // the calls of the hook during this action
}

// node is a process that runs jobs.
type node struct {
	index  int
	runner *jobs.Runner
	link   *link
	hook   bool
	off    map[string]bool // the queues whose concurrency is 0

	ctx      context.Context
	stop     context.CancelFunc
	started  chan attempt
	outcomes chan outcome
	returned chan error

	job     *job    // the job whose worker is blocked, or nil if the node is not in Step
	attempt attempt // of that worker
	// passed has, for a queue and a tenant with a ready job, the tenants that this node has served
	// since that tenant's last turn.
	passed map[[2]string][]string
	// A node may take a Poll, in real time, to notice a queue's first job that has a tenant.
	knowsTenants map[string]bool
}

func newWorld(t *testing.T, db *sqlx.DB, p plant) *world {
	ctx, cancel := context.WithCancel(context.Background())
	w := &world{model: newModel(epoch), t: t, ctx: ctx, db: db, clock: jobstest.NewClock(epoch), plant: p}
	t.Cleanup(func() { cancel(); w.steps.Wait() })
	cfg := config(&link{db: db}, w.clock)
	cfg.NoWorkers = true
	var err error
	w.caller, err = newRunner(cfg)
	require.NoError(t, err)
	for i := range 4 {
		w.nodes = append(w.nodes, w.newNode(i))
	}
	return w
}

func (w *world) newNode(index int) *node {
	n := &node{
		index: index, link: &link{db: w.db}, hook: index != 3, off: map[string]bool{}, passed: map[[2]string][]string{},
		knowsTenants: map[string]bool{},
		started:      make(chan attempt), outcomes: make(chan outcome), returned: make(chan error, 1),
	}
	n.ctx, n.stop = context.WithCancel(w.ctx)
	cfg := config(n.link, w.clock)
	if n.hook {
		cfg.OnFailure = func(_ context.Context, info jobs.Info) error {
			if w.reports = append(w.reports, info); w.hookFails {
				return errWorker
			}
			return nil
		}
	}
	if w.plant.config != nil {
		w.plant.config(&cfg)
	}
	var err error
	n.runner, err = newRunner(cfg)
	require.NoError(w.t, err)
	require.NoError(w.t, addWorkers(n.runner, retryDelay, func(ctx context.Context, a attempt) error {
		select {
		case n.started <- a:
		case <-n.ctx.Done():
		}
		select {
		case o := <-n.outcomes:
			return o.result(ctx, n.link, a, snoozeDelay)
		case <-n.ctx.Done():
			<-ctx.Done() // it ends a moment after its parent
			return errCrashed
		}
	}))
	return n
}

// play runs a script and then lets all jobs end. It returns the first violation, or nil.
func (w *world) play(script func(*world)) *violation {
	return catch(func() {
		w.step(w.nodes[0]) // failures are recorded once a node with the hook has stepped
		script(w)
		w.drain()
	})
}

func (w *world) log(format string, args ...any) {
	w.history = append(w.history, fmt.Sprintf("%5s  ", w.now.Sub(epoch))+fmt.Sprintf(format, args...))
}

func must(err error) {
	if err != nil {
		violate("no errors", 0, "got %v", err)
	}
}

func (w *world) advance(d time.Duration) {
	w.clock.Add(d)
	w.now = w.clock.Now()
}

// step calls Step on an idle node.
func (w *world) step(n *node) {
	w.log("node %d steps", n.index)
	w.rescue()
	w.steps.Go(func() {
		_, err := n.runner.Step(n.ctx)
		n.returned <- err
	})
	w.await(n)
}

// finish ends the attempt of a busy node, whose Step then continues.
func (w *world) finish(n *node, o outcome) {
	j := n.job
	w.log("#%d %s on node %d", j.id, o, n.index)
	cancelled, last := j.state == jobs.StateCancelRequested, j.attempt >= j.MaxAttempts
	switch j.crashes = 0; {
	case o == warn:
		w.end(j, jobs.StateWarning, false)
	case o.success():
		w.end(j, jobs.StateSucceeded, false)
	case o == discard:
		w.end(j, jobs.StateDiscarded, true)
	case o == fail && last:
		w.end(j, jobs.StateFailed, true)
	case cancelled || j.lostKey != "":
		w.end(j, jobs.StateCancelled, false)
	case o == fail:
		j.state, j.RunAt = jobs.StateRetryable, w.now.Add(retryDelay)
	default:
		j.RunAt = w.now.Add(snoozeDelay)
		j.giveBack()
	}

	w.sweepNewKey(j)
	n.outcomes <- o
	w.await(n)
}

// sweepNewKey imitates the sweep for an order key that j has got during the attempt that ends. Its
// node knows only the key of its claim.
func (w *world) sweepNewKey(j *job) {
	if j.rekeyed {
		j.rekeyed = false
		_, err := w.db.ExecContext(w.ctx, fmt.Sprint(`INSERT INTO nines_job_events (topic, job_id, order_key)
			SELECT 1, 0, order_key FROM nines_jobs WHERE id=`, j.id))
		must(err)
	}
}

// giveBack ends an attempt that does not count.
func (j *job) giveBack() {
	j.state = jobs.StatePending
	if j.attempt--; j.attempt > 0 {
		j.state = jobs.StateRetryable
	}
}

// save lets the worker of a busy node save a checkpoint.
func (w *world) save(n *node) {
	w.versions++
	w.log("#%d saves the checkpoint %d", n.job.id, w.versions)
	must(n.attempt.save(w.ctx, w.versions))
	n.job.position = w.versions
	w.compare(w.observe())
}

// deploy stops a busy node, which returns its job to the queue unless that may start only once. A new
// process replaces it.
func (w *world) deploy(n *node) {
	j := n.job
	w.log("node %d is replaced while it runs #%d", n.index, j.id)
	switch cancelled := j.state == jobs.StateCancelRequested; {
	case j.MaxAttempts == 1 && !cancelled:
		w.end(j, jobs.StateFailed, true)
	case cancelled || j.lostKey != "":
		w.end(j, jobs.StateCancelled, false)
	default:
		j.giveBack()
	}
	n.stop()
	<-n.returned
	w.sweepNewKey(j)
	w.nodes[n.index] = w.newNode(n.index)
	w.compare(w.observe())
}

// crash kills a busy node and evicts it, as the end of its lease would. A new process replaces it.
func (w *world) crash(n *node) {
	w.log("node %d crashes with #%d", n.index, n.job.id)
	n.link.crash()
	n.stop()
	_, err := w.db.ExecContext(w.ctx, w.db.Rebind(`DELETE FROM nines_job_nodes
		WHERE id IN (SELECT owner FROM nines_jobs WHERE id=?)`), n.job.id)
	must(err)
	n.job.orphan = true
	w.nodes[n.index] = w.newNode(n.index)
}

// await waits until a node starts an attempt or returns from Step, and checks what it has done.
func (w *world) await(n *node) {
	n.job = nil
	// A tenant that has nothing to start loses its turn, but not one whose queue has no room.
	maps.DeleteFunc(n.passed, func(key [2]string, _ []string) bool { return len(w.ready(key[0], key[1])) == 0 })
	select {
	case a := <-n.started:
		w.log("node %d starts #%d, attempt %d", n.index, a.id, a.number)
		rows := w.observe()
		w.checkStart(n, a)
		w.compare(rows)
	case err := <-n.returned:
		w.log("node %d is idle", n.index)
		must(err)
		w.compare(w.observe())
		w.checkIdle(n)
	case <-time.After(timing.Timeout):
		violate("liveness", 0, "node %d hangs in Step", n.index)
	}
}

// observe reads all jobs, and accepts the changes that the library may make at a time of its own
// choice: slots, the cancellation of dependents, calls of the hook and cleanup.
func (w *world) observe() map[int64]jobs.Info {
	rows := map[int64]jobs.Info{}
	for info, err := range w.caller.List(w.ctx, jobs.Filter{}) {
		must(err)
		rows[info.ID] = info
	}
	for _, id := range slices.Sorted(maps.Keys(rows)) {
		if info := rows[id]; info.Schedule != "" && w.job(id) == nil {
			w.addSlot(info)
		}
	}
	w.notice()
	for _, j := range w.where((*job).waiting) {
		if info := rows[j.id]; info.State == jobs.StateCancelled {
			w.log("#%d is cancelled: %s", j.id, info.Error)
			if !slices.ContainsFunc(j.dependencies, func(d *dependency) bool { return d.mayFail }) {
				violate("dependency", j.id, "was cancelled, but no dependency has failed")
			}
			w.end(j, jobs.StateCancelled, true)
			w.notice()
		}
	}
	w.checkReports()
	for _, j := range w.where(func(j *job) bool { return rows[j.id].ID == 0 }) {
		w.log("#%d is cleaned up", j.id)
		if j.unfinished() || w.now.Sub(j.finished) < cmp.Or(keepByState[j.state], keep) {
			violate("cleanup", j.id, "is gone although it is %s and not old", j.state)
		}
		if slices.ContainsFunc(j.members, func(member *job) bool { return rows[member.id].ID != 0 }) {
			violate("cleanup", j.id, "is gone before its members")
		}
		w.delete(j)
	}
	return rows
}

func (w *world) addSlot(info jobs.Info) {
	w.log("#%d is a %s slot", info.ID, info.State)
	if w.slots[info.Slot] {
		violate("slots", info.ID, "repeats the slot %v", info.Slot)
	}
	j := w.add(info.ID, info.Kind, 0, jobs.EnqueueOptions{Queue: info.Queue, MaxAttempts: maxAttempts})
	w.slots[info.Slot], j.schedule, j.fresh = true, info.Schedule, false
	if info.State == jobs.StateSkipped {
		w.end(j, info.State, false)
	}
}

func (w *world) checkReports() {
	for _, info := range w.reports {
		w.log("the hook gets #%d (and fails: %t)", info.ID, w.hookFails)
		j := w.job(info.ID)
		if j == nil || j.hookDue.IsZero() || j.hookDue.After(w.now) || info.State != j.state {
			violate("failure hook", info.ID, "was reported as %s, but no report is due", info.State)
		}
		if j.hookDue = (time.Time{}); w.hookFails {
			j.hookDue = w.now.Add(hookDelay)
		}
	}
	w.reports = nil
}

// compare checks that the database has exactly the jobs of the model, and then lets the plant act.
func (w *world) compare(rows map[int64]jobs.Info) {
	for id, info := range rows {
		j := w.job(id)
		if j == nil {
			violate("state", id, "should not exist")
		}
		if info.State != j.state || info.Attempt != j.attempt {
			violate("state", id, "is %s after %d attempts, want %s after %d", info.State, info.Attempt, j.state, j.attempt)
		}
	}
	if w.plant.sql != "" {
		_, err := w.db.ExecContext(w.ctx, w.plant.sql)
		require.NoError(w.t, err)
	}
}

func (w *world) checkStart(n *node, a attempt) {
	j := w.job(a.id)
	if j == nil {
		violate("state", a.id, "started, but should not exist")
	}
	if rule := w.forbids(j); rule != "" {
		violate(rule, j.id, "must not start")
	}
	if n.off[j.Queue] {
		violate("concurrency", j.id, "started on a node that does not serve its queue")
	}
	if a.version != j.version {
		violate("replace", j.id, "has the arguments %d, want %d", a.version, j.version)
	}
	var position int
	if _, err := a.resume(&position); err != nil || position != j.position {
		violate("checkpoint", j.id, "resumes at %d (%v), want %d", position, err, j.position)
	}
	if j.Batch == 0 || w.job(j.Batch) != nil {
		if batch, err := a.batch(w.ctx); err != nil || batch != j.Batch {
			violate("batch", j.id, "is in batch %d (%v), want %d", batch, err, j.Batch)
		}
	}
	if !j.suspect() {
		n.knowsTenants[j.Queue] = n.knowsTenants[j.Queue] || j.Tenant != ""
		w.checkChoice(n, j)
	}
	w.start(j)
	n.job, n.attempt = j, a
}

// checkChoice checks that the node has not passed over a job that should start before j.
func (w *world) checkChoice(n *node, j *job) {
	for _, tenant := range tenants {
		ready := w.ready(j.Queue, tenant)
		key := [2]string{j.Queue, tenant}
		switch {
		case len(ready) == 0 || tenant == j.Tenant || !n.knowsTenants[j.Queue]:
			delete(n.passed, key)
		case slices.Contains(n.passed[key], j.Tenant):
			violate("turns", ready[0].id, "was passed over twice for the tenant %q", j.Tenant)
		default:
			n.passed[key] = append(n.passed[key], j.Tenant)
		}
		for _, o := range ready {
			if tenant == j.Tenant && o.Priority < j.Priority {
				violate("priority", o.id, "was passed over for job %d", j.id)
			}
		}
	}
}

// checkIdle checks that a Step has left nothing to do.
func (w *world) checkIdle(n *node) {
	w.settle()
	for _, j := range w.where(func(*job) bool { return true }) {
		if w.runnable(j, n.off) {
			violate("liveness", j.id, "could run, but Step has returned")
		}
		if n.hook && !j.hookDue.IsZero() && !j.hookDue.After(w.now) {
			violate("failure hook", j.id, "is %s and was not reported", j.state)
		}
		if j.callback {
			got, err := w.caller.Batch(w.ctx, j.id)
			must(err)
			if got.Open = got.Open && j.unfinished(); got != j.progress() {
				violate("batch", j.id, "reports %+v, want %+v", got, j.progress())
			}
		}
	}
}

// drain removes what holds jobs up on purpose, and checks that all of them end.
func (w *world) drain() {
	w.hookFails = false
	w.pause("*", false)
	if w.scheduled {
		must(w.caller.PauseSchedule(w.ctx, "slots", true))
	}
	for _, b := range w.where(func(j *job) bool { return j.open }) {
		w.closeBatch(b, false)
	}
	for _, n := range w.nodes {
		for n.job != nil {
			w.finish(n, succeed)
		}
	}
	n := w.nodes[0]
	for _, queue := range queues {
		w.serve(n, queue, true)
	}
	left := func(j *job) bool { return j.unfinished() || !j.hookDue.IsZero() }
	for idle := 0; w.first(left) != nil; idle++ {
		if idle > 2 {
			violate("liveness", w.first(left).id, "never ends")
		}
		for w.step(n); n.job != nil; idle = 0 {
			w.finish(n, succeed)
		}
		w.advance(hookDelay) // longer than any other delay
	}
}

// history has a line for each event. A job is written as #ID.
type history []string

var jobName = regexp.MustCompile(`#\d+`)

// around returns the last lines, and before them the last lines that name a job. With -v it returns
// all lines.
func (h history) around(id int64) string {
	if testing.Verbose() {
		return strings.Join(h, "\n")
	}
	cut := max(len(h)-25, 0)
	earlier := slices.DeleteFunc(slices.Clone(h[:cut]), func(line string) bool {
		return !slices.Contains(jobName.FindAllString(line, -1), fmt.Sprint("#", id))
	})
	return strings.Join(slices.Concat(earlier[max(len(earlier)-15, 0):], []string{"..."}, h[cut:]), "\n")
}
