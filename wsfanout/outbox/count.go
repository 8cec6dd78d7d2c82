package outbox

import (
	"context"
	"fmt"
	"time"
)

const (
	quickCount = 250     // rows that are counted every second
	fullCount  = 100_000 // rows that are ever counted
	// countRest is how long a larger count is reused, for each of its rows.
	countRest = time.Millisecond / 2
)

// A tally paces a count, so that its cost for each second does not grow with the rows.
type tally struct {
	rows  int
	until time.Time // when rows must be counted again
}

// limit returns how many rows to count now.
func (t *tally) limit() int {
	if time.Now().Before(t.until) {
		return quickCount
	}
	return fullCount
}

// update takes the result of a count up to limit, and returns the figure to report.
func (t *tally) update(counted, limit int) int {
	if counted < limit || limit == fullCount {
		t.rows = counted
		t.until = time.Now().Add(time.Duration(counted) * countRest)
	}
	return max(t.rows, counted)
}

// count returns the fields of Stats that describe the table. Only measure calls it.
func (o *Outbox) count(ctx context.Context) (Stats, error) {
	maxPending := o.pendingTally.limit()
	maxAside := o.asideTally.limit()
	s, span, err := o.table.backlog(ctx, o.watermark.level.Load(), maxPending, maxAside)
	if err != nil {
		return s, err
	}

	s.Backlog = int(min(int64(o.pendingTally.update(s.Backlog, maxPending)), span))
	s.SetAside = o.asideTally.update(s.SetAside, maxAside)
	return s, nil
}

// backlog counts the pending rows above an ID and the rows that are set aside, each up to a limit.
// span is the number of IDs from the oldest pending row on, and so bounds the pending rows.
func (t table) backlog(ctx context.Context, above int64, maxPending, maxAside int) (s Stats, span int64, err error) {
	pending := t.allPending()
	if above != 0 {
		pending += fmt.Sprint(` AND id>`, above)
	}

	var age int64
	err = t.get(ctx, fmt.Sprintf(`SELECT COUNT(*), COALESCE(%s-MIN(created_at), 0),
		COALESCE((SELECT MAX(id) FROM nines_outbox)-MIN(id)+1, 0),
		(SELECT COUNT(*) FROM (SELECT id FROM nines_outbox WHERE sent_at<0 ORDER BY sent_at, id LIMIT %s) aside)
		FROM (SELECT id, created_at FROM %s ORDER BY sent_at, id LIMIT %s) unsent`,
		t.now, t.limit(maxAside), pending, t.limit(maxPending)),
		&s.Backlog, &age, &span, &s.SetAside)
	s.Oldest = time.Duration(age) * time.Microsecond
	return s, span, err
}
