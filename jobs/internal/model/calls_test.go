package model_test

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/jobs"
)

// The methods in this file each make one call of the library and of the model, and compare the
// results.

// describe formats the fields of a struct that are set.
func describe(v any) string {
	var parts []string
	for field, value := range reflect.ValueOf(v).Fields() {
		if value.IsZero() {
			continue
		}
		text := fmt.Sprint(value)
		switch v := value.Interface().(type) {
		case time.Time:
			text = v.Sub(epoch).String()
		case int64:
			text = names([]int64{v})
		case []int64:
			text = names(v)
		case jobs.Dependencies:
			text = names(v.IDs())
		}
		parts = append(parts, field.Name+"="+text)
	}
	return strings.Join(parts, " ")
}

func names(ids []int64) string {
	return "#" + strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",#")
}

// prepare fills in the defaults that the model needs, and returns the options for the library.
func (w *world) prepare(o *jobs.EnqueueOptions) *jobs.EnqueueOptions {
	sent := *o
	if w.plant.options != nil {
		w.plant.options(&sent)
	}
	o.Queue, o.MaxAttempts, o.LimitMax = cmp.Or(o.Queue, "default"), cmp.Or(o.MaxAttempts, maxAttempts), max(o.LimitMax, 1)
	w.versions++
	return &sent
}

// refused checks an enqueue's error against its batch and dependencies, and reports whether they
// are the reason for it.
func (w *world) refused(o jobs.EnqueueOptions, tx bool, err error) bool {
	b := w.job(o.Batch)
	missing := !tx && slices.ContainsFunc(o.After.IDs(), func(id int64) bool { return w.job(id) == nil })
	switch {
	case errors.Is(err, jobs.ErrNotFound) && (missing || o.Batch != 0 && b == nil):
		return true
	case errors.Is(err, jobs.ErrBatchFinished):
		if b == nil || b.waiting() && !b.fired.possible || b.active() {
			violate("batch", o.Batch, "refused a member")
		}
		b.fired = fact{true, true}
		return true
	case err != nil:
	case missing:
		violate("dependency", 0, "was enqueued after a job that does not exist")
	case o.Batch != 0 && (b == nil || (!b.waiting() || b.fired.certain) && !b.active()):
		violate("batch", o.Batch, "accepted a member after its end")
	}
	return false
}

// enqueue returns the job that the call has inserted or found, or nil.
func (w *world) enqueue(kind string, o jobs.EnqueueOptions, tx bool) *job {
	text, sent := describe(o), w.prepare(&o)
	var id int64
	var err error
	if args := argsOf(kind, w.versions); tx {
		err = inTx(w.ctx, w.db, func(tx *sql.Tx) (err error) {
			id, err = w.caller.EnqueueTx(w.ctx, tx, args, sent)
			return err
		})
	} else {
		id, err = w.caller.Enqueue(w.ctx, args, sent)
	}
	w.log("enqueue %s {%s} (in a transaction: %t): #%d, %v", kind, text, tx, id, err)
	if rival := w.runsInOtherLine(kind, o); rival != nil {
		if err == nil || !strings.Contains(err.Error(), "runs with the OrderKey") {
			violate("replace", rival.id, "runs with another order key, but Enqueue returned %v", err)
		}
	} else if !w.refused(o, tx, err) {
		w.enqueued(kind, w.versions, o, id, err)
	}
	w.compare(w.observe())
	return w.job(id)
}

// runsInOtherLine returns the running job that o would supersede, if their own order keys differ.
func (w *world) runsInOtherLine(kind string, o jobs.EnqueueOptions) *job {
	holder := w.holder(kind, o.UniqueKey)
	if holder == nil || !holder.running() || (!o.Replace && o.Debounce == 0) {
		return nil
	}
	if key := holder.shownOrderKey(); key == "" || o.OrderKey == "" || key == o.OrderKey {
		return nil
	}
	return holder
}

func (w *world) enqueued(kind string, version int, o jobs.EnqueueOptions, id int64, err error) {
	holder, replace := w.holder(kind, o.UniqueKey), o.Replace || o.Debounce > 0
	if replace && o.OrderKey == "" {
		o.OrderKey = impliedOrder + kind + " " + o.UniqueKey
	}
	duplicateOf := func(rule string, want int64) {
		if id != want || !errors.Is(err, jobs.ErrDuplicate) {
			violate(rule, want, "has the key, but Enqueue returned %d, %v", id, err)
		}
	}
	switch {
	case o.UniquePeriod > 0 && w.periods[w.period(kind, o)] != 0:
		duplicateOf("unique period", w.periods[w.period(kind, o)])
	case o.UniquePeriod > 0 || holder == nil:
		must(err)
		w.add(id, kind, version, o)
	case holder.running() && replace, o.UniqueWhileWaiting && (holder.running() || holder.position != 0):
		if err != nil {
			violate("unique while waiting", holder.id, "runs or has a checkpoint, but Enqueue returned %v", err)
		}
		if holder.UniqueKey = ""; replace {
			holder.lostKey = o.UniqueKey
			if holder.shownOrderKey() != "" {
				o.OrderKey = holder.OrderKey
			} else if holder.OrderKey != o.OrderKey {
				holder.OrderKey = o.OrderKey
				holder.rekeyed = true
				holder.turn = fact{possible: true, certain: true}
			}
		}
		w.add(id, kind, version, o)
	case replace:
		if id != holder.id || err != nil {
			violate("replace", holder.id, "waits, but Enqueue returned %d, %v", id, err)
		}
		w.replace(holder, version, o)
	default:
		duplicateOf("unique", holder.id)
	}
}

// enqueueAll enqueues jobs whose batches and dependencies accept them.
func (w *world) enqueueAll(kind string, all []jobs.EnqueueOptions, tx bool) {
	var requests []jobs.EnqueueRequest
	var texts []string
	first := w.versions + 1
	for i := range all {
		if rival := w.runsInOtherLine(kind, all[i]); rival != nil {
			all[i].OrderKey = rival.OrderKey
		}
		texts = append(texts, describe(all[i]))
		sent := w.prepare(&all[i])
		requests = append(requests, jobs.EnqueueRequest{Args: argsOf(kind, w.versions), Options: *sent})
	}
	var ids []int64
	var err error
	if tx {
		err = inTx(w.ctx, w.db, func(tx *sql.Tx) (err error) {
			ids, err = w.caller.EnqueueAllTx(w.ctx, tx, requests)
			return err
		})
	} else {
		ids, err = w.caller.EnqueueAll(w.ctx, requests)
	}
	must(err)
	for i, o := range all {
		w.log("enqueue %s {%s} in bulk (in a transaction: %t): #%d", kind, texts[i], tx, ids[i])
		if err = nil; requests[i].Duplicate {
			err = jobs.ErrDuplicate
		}
		w.enqueued(kind, first+i, o, ids[i], err)
	}
	w.compare(w.observe())
}

func (w *world) openBatch(o jobs.EnqueueOptions) *job {
	text, sent := describe(o), w.prepare(&o)
	id, err := w.caller.OpenBatch(w.ctx, red{w.versions}, sent)
	w.log("open a batch {%s}: #%d, %v", text, id, err)
	if !w.refused(o, false, err) {
		must(err)
		b := w.add(id, "red", w.versions, o)
		b.callback, b.open, b.fresh = true, true, false
	}
	w.compare(w.observe())
	return w.job(id)
}

func (w *world) closeBatch(b *job, tx bool) {
	if w.log("close the batch #%d (in a transaction: %t)", b.id, tx); tx {
		must(inTx(w.ctx, w.db, func(tx *sql.Tx) error { return w.caller.CloseBatchTx(w.ctx, tx, b.id) }))
	} else {
		must(w.caller.CloseBatch(w.ctx, b.id))
	}
	b.open = false
	w.compare(w.observe())
}

func (w *world) cancelOne(j *job) {
	w.log("cancel #%d", j.id)
	must(w.caller.Cancel(w.ctx, j.id))
	w.cancel(j)
	w.compare(w.observe())
}

func (w *world) retryOne(j *job) {
	err := w.caller.Retry(w.ctx, j.id)
	w.log("retry #%d: %v", j.id, err)
	if j.lostKey != "" && !j.unfinished() {
		j.UniqueKey = j.lostKey
	}
	if holder := w.holder(j.kind, j.UniqueKey); holder != nil && holder != j {
		if !errors.Is(err, jobs.ErrDuplicate) {
			violate("unique", j.id, "was retried while job %d has its key: %v", holder.id, err)
		}
	} else if must(err); j.waiting() {
		// Only a job that waits for nothing but its time is certain to be reset.
		info, err := w.caller.Get(w.ctx, j.id)
		must(err)
		delayed := j.RunAt.After(w.now) && j.OrderKey == "" && len(j.dependencies) == 0 && !j.callback
		if delayed || info.Attempt == 0 && !info.RunAt.After(w.now) {
			w.retry(j)
		}
	} else if !j.running() {
		w.retry(j)
	}
	w.compare(w.observe())
}

func (w *world) matching(f jobs.Filter) []*job {
	is := func(want, got string) bool { return want == "" || want == got }
	return w.where(func(j *job) bool {
		return is(f.OrderKey, j.OrderKey) && is(f.LimitKey, j.LimitKey) && is(f.UniqueKey, j.UniqueKey) &&
			is(f.Tenant, j.Tenant) && is(f.Queue, j.Queue) && (f.Batch == 0 || f.Batch == j.Batch) &&
			(f.IDs == nil || slices.Contains(f.IDs, j.id)) && (f.States == nil || slices.Contains(f.States, j.state))
	})
}

func (w *world) cancelMany(f jobs.Filter) {
	n, err := w.caller.CancelMany(w.ctx, f)
	w.log("cancel {%s}: %d", describe(f), n)
	must(err)
	for _, j := range w.matching(f) {
		w.cancel(j)
	}
	w.compare(w.observe())
}

// retryMany retries the jobs of a filter that have not succeeded.
func (w *world) retryMany(f jobs.Filter) {
	f.States = []string{jobs.StateFailed, jobs.StateDiscarded, jobs.StateCancelled}
	n, err := w.caller.RetryMany(w.ctx, f)
	w.log("retry {%s}: %d", describe(f), n)
	must(err)
	for _, j := range w.matching(f) {
		if w.holder(j.kind, j.UniqueKey) == nil && j.lostKey == "" {
			w.retry(j)
		}
	}
	w.compare(w.observe())
}

func (w *world) deleteMany(f jobs.Filter) {
	n, err := w.caller.DeleteMany(w.ctx, f)
	w.log("delete {%s}: %d", describe(f), n)
	must(err)
	for _, j := range w.matching(f) {
		if !j.running() {
			w.delete(j)
		}
	}
	w.compare(w.observe())
}

// set makes a call that changes a setting, unless the plant drops it.
func (w *world) set(name string, call func() error) error {
	w.log("%s", name)
	if w.plant.drop != "" && strings.HasPrefix(name, w.plant.drop) {
		return nil
	}
	return call()
}

func (w *world) pause(queue string, on bool) {
	err := w.set(fmt.Sprintf("pause %s: %t", queue, on), func() error { return w.caller.PauseQueue(w.ctx, queue, on) })
	if queue != "*" && !on && w.paused["*"] {
		if err == nil {
			violate("pause", 0, "resumed one queue while all are paused")
		}
		return
	}
	must(err)
	if w.paused[queue] = on; queue == "*" && !on {
		clear(w.paused)
	}
}

func rate(n int) jobs.RateLimit {
	if n == 0 {
		return jobs.RateLimit{}
	}
	return jobs.RateLimit{Max: n, Interval: rateInterval}
}

func (w *world) limitQueue(queue string, n int) {
	must(w.set(fmt.Sprintf("queue rate of %s: %d", queue, n), func() error { return w.caller.SetRateLimit(w.ctx, queue, rate(n)) }))
	w.queueRates[queue] = n
	w.forgetStarts()
}

func (w *world) limitTenant(tenant string, n int) {
	must(w.set(fmt.Sprintf("tenant rate of %s: %d", tenant, n), func() error {
		return w.caller.SetTenantRateLimit(w.ctx, tenant, rate(n))
	}))
	w.tenantRates[tenant] = n
	w.forgetStarts()
}

func (w *world) serve(n *node, queue string, on bool) {
	concurrency := 0
	if n.off[queue] = !on; on {
		concurrency = 2
	}
	must(w.set(fmt.Sprintf("concurrency of %s on node %d: %d", queue, n.index, concurrency), func() error {
		return n.runner.SetConcurrency(queue, concurrency)
	}))
}

// schedule adds a schedule whose jobs must not overlap.
func (w *world) schedule() {
	w.log("schedule a job every 20 s")
	opts := &jobs.ScheduleOptions{Overlap: cmp.Or(w.plant.overlap, jobs.OverlapQueue), CatchUp: jobs.All(2)}
	must(w.caller.SetSchedule(w.ctx, "slots", jobs.Every(20*time.Second), blue{}, opts))
	w.scheduled = true
}
