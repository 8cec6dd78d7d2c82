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
}

// starts is stored as JSON.
type starts struct {
	At int64 `json:"t"` // of the last one
	N  int   `json:"n"`
}

// room drops the entries that have expired and returns how many jobs may start now.
func (w *window) room(now int64) int {
	old, room := w.log, w.most
	w.log = nil
	for _, e := range old {
		if e.At > now-w.interval {
			w.add(min(e.At, now), e.N) // the clock may have been set back
			room -= e.N
		}
	}
	return room
}

func (w *window) add(at int64, n int) {
	slice := w.interval/rateSlices + 1
	if last := len(w.log) - 1; last >= 0 && w.log[last].At/slice == at/slice {
		n, w.log = n+w.log[last].N, w.log[:last]
	}
	w.log = append(w.log, starts{at, n})
}

// claimAtRate claims as many jobs as the queue's rate limit allows. The queue must be locked.
func (s *Store) claimAtRate(ctx context.Context, c Claim) (jobs []Claimed, wait time.Duration, err error) {
	var w window
	var stored string
	var now int64
	err = s.one(ctx, `SELECT rate_max, rate_us, rate_log, {now} FROM nines_job_locks WHERE name=?`,
		[]any{queueLock + c.Queue}, &w.most, &w.interval, &stored, &now)
	if err == nil && stored != "" {
		err = json.Unmarshal([]byte(stored), &w.log)
	}
	if err != nil {
		return nil, 0, err
	}
	if w.most > 0 { // the limit may just have been removed
		c.Limit = min(c.Limit, w.room(now))
	}
	if c.Limit > 0 {
		if jobs, err = s.claim(ctx, c); err != nil || len(jobs) == 0 || w.most == 0 {
			return jobs, 0, err
		}
		if now, err = s.Now(ctx); err != nil { // no earlier than the start of any of the jobs
			return nil, 0, err
		}
		w.add(now, len(jobs))
	}
	if w.room(now) <= 0 {
		wait = time.Duration(w.log[0].At+w.interval-now) * time.Microsecond
	} else if len(jobs) == c.Limit {
		wait = time.Microsecond // entries have expired meanwhile
	}
	log, err := json.Marshal(w.log)
	if err == nil && string(log) != stored {
		err = s.run(ctx, `UPDATE nines_job_locks SET rate_log=? WHERE name=?`, string(log), queueLock+c.Queue)
	}
	return jobs, wait, err
}
