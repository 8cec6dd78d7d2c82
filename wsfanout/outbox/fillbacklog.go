package outbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/delivery"
)

// backlogMargin is the factor by which pending rows must exceed the limits of a fill to be refused
// before they are relayed. Some of them may be invalid, or may have reached the client already.
const backlogMargin = 2

var errTooMany = unfilled("too many messages are missing")

// relayForFill gives the topic's pending rows their positions, so that a fill has the order that
// other clients see. It does not relay a backlog in vain, or on a worker that other gaps need.
func (o *Outbox) relayForFill(ctx context.Context, gap wsfanout.Gap) error {
	rows, size, err := o.measurePending(ctx, gap.Topic, batchSize, pageBytes)
	if err != nil {
		return err
	}
	if rows == 0 && o.retried.Load() {
		return nil
	}

	if rows > batchSize || size > pageBytes {
		if err := o.checkSent(ctx, gap); err != nil {
			return err
		}
		if err := o.checkPending(ctx, gap.Topic); err != nil {
			return err
		}
		if delivery.MayPostpone(ctx) {
			return delivery.ErrPostponed
		}
	}
	return errors.Join(newPass(o, []string{gap.Topic}).run(ctx), o.record(ctx))
}

// checkSent refuses a gap whose rows exceed the limits of a fill even without the pending ones.
func (o *Outbox) checkSent(ctx context.Context, gap wsfanout.Gap) error {
	last, err := o.table.find(ctx, gap.Topic, gap.After, gap.Position)
	if err != nil || last == nil || gap.After == "" || last.at != gap.Position {
		return err
	}

	_, tooMany, err := o.table.measureSent(ctx, gap.Topic, last.createdAt, last.at)
	if tooMany {
		return errTooMany
	}
	return err
}

// checkPending refuses a gap in a topic whose pending rows far exceed the limits of a fill.
func (o *Outbox) checkPending(ctx context.Context, topic string) error {
	const maxRows, maxBytes = backlogMargin * maxFillRows, backlogMargin * maxFillBytes
	rows, size, err := o.measurePending(ctx, topic, maxRows, maxBytes)
	fits := rows <= maxRows && size <= maxBytes
	if err != nil || fits {
		return err
	}

	// An import that is malformed, or that repeats an earlier one, adds no messages. If it makes up
	// most of these rows, it includes the middle one.
	middle, err := o.table.scan(ctx, fmt.Sprintf(`SELECT %s FROM %s WHERE id=(SELECT id FROM %s LIMIT %s OFFSET %s)`,
		columns(pageBytes), o.table.byID, o.table.pendingOf(topic), o.table.limit(1), o.table.limit(int(rows/2))))
	if err != nil || len(middle) == 0 {
		return err
	}
	r := middle[0]
	if r.invalid != nil || o.cfg.Hub.ValidateMessage(topic, r.data, &r.opts) != nil {
		return nil
	}

	first, err := o.table.find(ctx, topic, r.opts.ID, wsfanout.Position{})
	repeated := first != nil && first.id != r.id
	if err != nil || repeated {
		return err
	}
	return errTooMany
}

// measurePending returns the number of a topic's pending rows, and the size of those that are not
// too large for the hub. It stops once either exceeds its limit.
func (o *Outbox) measurePending(ctx context.Context, topic string, maxRows, maxBytes int64) (rows, size int64, err error) {
	// MySQL reads a value to measure it, so the limit starts low.
	for limit := int64(64); ; limit = min(8*limit, maxRows+1) {
		q := fmt.Sprintf(`SELECT COUNT(*), COALESCE(SUM(CASE WHEN bytes<=%d THEN bytes END),0)
			FROM (SELECT %s AS bytes FROM %s LIMIT %s) pending`,
			o.sizes.maxData, payloadSize, o.table.pendingOf(topic), o.table.limit(int(limit)))
		err := o.table.get(ctx, q, &rows, &size)
		if err != nil || rows < limit || rows > maxRows || size > maxBytes {
			return rows, size, err
		}
	}
}
