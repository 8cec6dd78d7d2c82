package store

import (
	"context"
	"encoding/json"
	"time"
)

// rateSlices bounds the size of a window: starts in the same slice of the interval share an entry.
const rateSlices = 64

// window is a sliding log of the starts that count against a rate limit.
type window struct {
	most     int
	interval int64
	log      []starts // oldest first
	stored   string   // the log as it was read
}

// starts is stored as JSON.
type starts struct {
	At int64 `json:"t"` // of the last one
	N  int   `json:"n"`
}

// room drops the entries that have expired and returns how many jobs may start now.
func (w *window) room(now int64) int {
	old := w.log
	room := w.most
	w.log = nil
	for _, e := range old {
		if e.At > now-w.interval {
			w.add(min(e.At, now), e.N) // the clock may have been set back
			room -= e.N
		}
	}
	return room
}

// add records n starts at a time.
func (w *window) add(at int64, n int) {
	slice := w.interval/rateSlices + 1
	if last := len(w.log) - 1; last >= 0 && w.log[last].At/slice == at/slice {
		n += w.log[last].N
		w.log = w.log[:last]
	}
	w.log = append(w.log, starts{at, n})
}

func (w *window) decode() error {
	if w.stored == "" {
		return nil
	}
	return json.Unmarshal([]byte(w.stored), &w.log)
}

// wait returns the time until a job may start.
func (w *window) wait(now int64) time.Duration {
	if w.room(now) > 0 {
		return 0
	}
	return time.Duration(w.log[0].At+w.interval-now) * time.Microsecond
}

// saveWindow runs a statement whose only argument is the log, if that has changed.
func (s Claims) saveWindow(ctx context.Context, w *window, query string) error {
	log, err := json.Marshal(w.log)
	if err != nil || w.most == 0 || string(log) == w.stored {
		return err
	}
	return s.run(ctx, query, string(log))
}

// lockWindows returns the windows of a claim's queue and tenant. One without a limit has most=0.
func (s Claims) lockWindows(ctx context.Context, c Claim) (queue, tenant *window, now int64, err error) {
	queue = &window{}
	tenant = &window{}
	if c.RateLimited {
		err = s.one(ctx, `SELECT rate_max, rate_us, rate_log, {now} FROM nines_job_locks WHERE name=?`,
			[]any{queueLock + c.Queue}, &queue.most, &queue.interval, &queue.stored, &now)
		if err == nil {
			err = queue.decode()
		}
	}

	if err != nil || !c.TenantRate {
		return queue, tenant, now, err
	}

	if err := s.Tenants().lockTenant(ctx, c.Tenant); err != nil {
		return nil, nil, 0, err
	}
	windows, now, err := s.Tenants().tenantWindows(ctx, []string{c.Tenant})
	return queue, windows[c.Tenant], now, err
}

// claimAtRate claims as many jobs as the rate limits of the queue and the tenant allow. A queue
// with a limit must be locked. wait is about the queue's limit only.
func (s Claims) claimAtRate(ctx context.Context, c Claim) (jobs []Claimed, wait time.Duration, err error) {
	queue, tenant, now, err := s.lockWindows(ctx, c)
	if err != nil {
		return nil, 0, err
	}

	var windows []*window
	for _, w := range []*window{queue, tenant} {
		if w.most > 0 { // a limit may just have been removed
			windows = append(windows, w)
			c.Limit = min(c.Limit, w.room(now))
		}
	}

	if c.Limit > 0 {
		if jobs, err = s.claim(ctx, c); err != nil || len(jobs) == 0 || len(windows) == 0 {
			return jobs, 0, err
		}
		if now, err = s.Now(ctx); err != nil { // no earlier than the start of any of the jobs
			return nil, 0, err
		}
		for _, w := range windows {
			w.add(now, len(jobs))
		}
	}

	if queue.most > 0 {
		wait = queue.wait(now)
		if wait == 0 && len(jobs) > 0 && len(jobs) == c.Limit {
			wait = time.Microsecond // entries may have expired meanwhile
		}
	}

	err = s.saveWindow(ctx, queue, `UPDATE nines_job_locks SET rate_log=? WHERE name=`+s.quote(queueLock+c.Queue))
	if err == nil {
		err = s.saveWindow(ctx, tenant, `UPDATE nines_job_tenants SET rate_log=?, expires_us=`+
			number(now+tenant.interval)+` WHERE name=`+s.quote(s.storedKey(c.Tenant)))
	}
	return jobs, wait, err
}
