package outbox

import (
	"context"
	"fmt"
	"slices"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/archive"
	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// maxHistoryReads bounds the database connections that the clients' history calls take from the
// application.
const maxHistoryReads = 4

// history is the hub's archive.Reader. It lists the rows without their payloads first, so that it
// reads only those that fit the page.
func (o *Outbox) history(ctx context.Context, q archive.Query) (page archive.Page, err error) {
	if o.cfg.Topics != nil && !o.cfg.Topics(q.Topic) {
		return page, nil
	}

	select {
	case o.readers <- struct{}{}:
		defer func() { <-o.readers }()
	case <-ctx.Done():
		return page, fmt.Errorf("outbox: history: waiting for other reads: %w", ctx.Err())
	}

	listed, err := o.table.listBeside(ctx, q)
	if err != nil {
		return page, fmt.Errorf("outbox: history: %w", err)
	}
	rows := inLogOrder(listed.rows)
	if q.Back {
		slices.Reverse(rows)
	}

	var keys []rowKey
	size := 0
	for _, r := range rows {
		size += r.size
		if len(keys) == q.Limit || (size > archive.MaxBytes && len(keys) > 0) {
			break
		}
		keys = append(keys, r.rowKey)
	}
	page.Found = listed.found
	page.More = len(keys) < len(rows)

	// Clients page by position, so a row without one is left out. The page that passes it in the
	// order of recording reports the gap. Overlapping transactions can make that the wrong page.
	if missing := listed.missing; missing != nil {
		beyond := func(r row) bool { return r.recordedBefore(*missing) == q.Back }
		page.Gap = !page.More || slices.ContainsFunc(rows[:len(keys)], beyond)
	}
	if len(keys) == 0 {
		return page, nil
	}

	rows, err = o.table.scanBulk(ctx, `SELECT `+columns(anySize)+` FROM `+o.table.byID+` WHERE `+hasKey(keys)+
		` ORDER BY sent_at, id`)
	if err != nil {
		return archive.Page{}, fmt.Errorf("outbox: history: %w", err)
	}
	for _, r := range inLogOrder(rows) {
		if r.invalid == nil {
			page.Messages = append(page.Messages, archive.Message{
				ID:          r.opts.ID,
				At:          frame.Position{Epoch: r.at.Epoch, Offset: r.at.Offset},
				Data:        r.data,
				ExceptUsers: r.opts.ExceptUsers,
				ExceptConns: r.opts.ExceptConns,
			})
		}
	}

	page.More = page.More && len(page.Messages) > 0 // The rows may have expired meanwhile.
	return page, nil
}

// recordedBefore reports whether r precedes another sent row in the order of the topic's index.
func (r row) recordedBefore(other row) bool {
	return r.sentAt < other.sentAt || (r.sentAt == other.sentAt && r.id < other.id)
}

// A neighborhood describes the sent rows next to a position, without their payloads.
type neighborhood struct {
	rows    []row // those that have a position, in the order in which they were recorded
	missing *row  // the nearest of those that have none, or nil
	found   bool  // a row has the position itself
}

// listBeside lists the sent rows next to q.From. Unless IDs repeat, the order in which they were
// recorded differs only a little from the log's, so it lists a batch more than q.Limit.
func (t table) listBeside(ctx context.Context, q archive.Query) (n neighborhood, err error) {
	sent := `topic=` + t.literal(q.Topic) + ` AND sent_at>0`
	where := sent
	order := ` ORDER BY sent_at, id`
	side := ">"
	if q.Back {
		order = ` ORDER BY sent_at DESC, id DESC`
		side = "<"
	}

	var args []any
	if q.From.Epoch != "" {
		// Time orders the epochs. One without rows is the current one, which follows all others.
		args = []any{q.From.Epoch, int64(q.From.Offset)}
		near, err := t.first(ctx, sent+` AND epoch=? AND seq<=? ORDER BY sent_at DESC, id DESC`, args...)
		if err != nil {
			return n, err
		}
		if near == nil {
			near, err = t.first(ctx, sent+` AND epoch=? ORDER BY sent_at, id`, q.From.Epoch)
		} else if near.at.Offset == q.From.Offset {
			n.found = true
		} else {
			n.found, err = t.hasPosition(ctx, q.Topic, 1, wsfanout.Position{Epoch: q.From.Epoch, Offset: q.From.Offset})
		}
		if err != nil {
			return n, err
		}

		if near == nil {
			where = where + ` AND epoch<>?`
			args = args[:1]
		} else {
			beside := fmt.Sprintf(`epoch=? AND seq%[1]s? OR epoch<>? AND (sent_at%[1]s%[2]d
				OR sent_at=%[2]d AND id%[1]s%[3]d)`, side, near.sentAt, near.id)

			// A broker discards its oldest messages first. All rows without a position therefore
			// precede a retained direct message, including those that follow near.
			if q.Back && !n.found {
				beside += ` OR seq=0`
			}
			where += ` AND (` + beside + `)`
			args = append(args, q.From.Epoch)
		}
	}

	n.rows, err = t.read(ctx, where+order, q.Limit+batchSize, 0, args...)
	if err != nil {
		return n, err
	}

	// Rows without a position are rare, but any number of them can follow each other.
	if i := slices.IndexFunc(n.rows, row.lacksPosition); i >= 0 {
		n.missing = new(n.rows[i])
		n.rows, err = t.read(ctx, where+` AND seq>0`+order, q.Limit+batchSize, 0, args...)
	}
	if q.Back {
		slices.Reverse(n.rows)
	}
	return n, err
}
