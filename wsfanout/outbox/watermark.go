package outbox

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

const (
	// holeAge is how long a missing ID is taken for the row of an open transaction.
	holeAge = 2 * time.Minute
	// rescanInterval bounds the delay of a row that becomes pending below the watermark, because
	// its transaction was open for longer than holeAge or because it was updated by hand.
	rescanInterval = 10 * time.Second
	// maxCounted bounds the rows that are counted to find missing IDs.
	maxCounted = 100_000
	// maxCountedIfCovered is that bound while an older member polls. Every node would otherwise
	// read all rows of an import, only to spare its rare polls for holeAge.
	maxCountedIfCovered = 10_000
)

// A watermark is an ID up to which no row is pending. While no row is above it, a poll need not
// search the index of pending rows. That matters beside an old snapshot, such as a backup's, because
// that index then keeps an entry for every row that was relayed since.
//
// Only poll uses it, apart from level.
type watermark struct {
	table table
	level atomic.Int64 // last, if no row is pending; otherwise 0

	last    int64     // the highest ID
	since   time.Time // when that was first seen
	counted bool      // the rows up to last have been counted
	final   int64     // no row is expected to appear up to this ID
	scanned time.Time // when level was confirmed
}

// guard calls pass unless the table is known to have no pending row. It counts at most countable
// rows to find that out.
func (w *watermark) guard(ctx context.Context, timeout time.Duration, countable int64, pass func() error) error {
	get := func(query string) (n int64, err error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		err = w.table.get(ctx, query, &n)
		return n, err
	}

	last, err := get(`SELECT COALESCE(MAX(id),0) FROM nines_outbox`)
	if err == nil && last == w.last && last == w.level.Load() && time.Since(w.scanned) < rescanInterval {
		return nil
	}

	// Advance final. IDs are assigned before the commit, so a missing one may still appear. It is
	// ruled out by a count that finds every ID, or after holeAge.
	switch {
	case err != nil || last < w.last: // A failover may have lost rows, whose IDs are used again.
		w.last = 0
		w.final = 0
		w.scanned = time.Time{}
	case last > w.last:
		w.last = last
		w.since = time.Now()
		w.counted = false
		w.table.highestID.Store(last)
	case time.Since(w.since) > holeAge:
		w.final = last
	case !w.counted && last > w.final && last-w.final <= countable:
		w.counted = true
		n, _ := get(fmt.Sprintf(`SELECT COUNT(*) FROM nines_outbox WHERE id>%d AND id<=%d`, w.final, last))
		if n == last-w.final {
			w.final = last
		}
	}

	w.level.Store(0)
	if err != nil {
		return err
	}
	if err := pass(); err != nil || w.final != last {
		return err
	}

	// No row can appear up to last any more, so it becomes the watermark if none is pending.
	pending, err := get(`SELECT COUNT(*) FROM (SELECT id FROM ` + w.table.allPending() + ` ORDER BY sent_at, id LIMIT 1) t`)
	if err == nil && pending == 0 {
		w.scanned = time.Now()
		w.level.Store(last)
	}
	return err
}
