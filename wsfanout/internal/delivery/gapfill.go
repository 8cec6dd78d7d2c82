package delivery

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// fillTimeout limits a call of FillGap. It also limits the wait for a call while calls fail.
const fillTimeout = 30 * time.Second

const (
	maxConcurrentFills = 8
	closeTryLater      = 1013 // the WebSocket close code "Try Again Later"
)

// A gapFiller queues the gaps that wait for the application's FillGap. There is at most one current
// gap per subscription, so the limits on subscriptions bound the queues.
type gapFiller struct {
	log    *slog.Logger
	frames fillFrames

	// These fields change only while all of delivery is locked.
	fn    FillFunc // nil if the hub does not fill gaps
	pages PageFunc // nil unless fn is the outbox's

	// A fill that waits for a backlog of the outbox holds its worker for a long time. Each kind of
	// call therefore has its own workers.
	gaps      fillQueue
	backlogs  fillQueue // gaps that the outbox has postponed
	pageReads fillQueue

	respondedAt time.Time // when a call last returned messages or ErrUnfilled
}

// A fillQueue is a queue that up to maxConcurrentFills workers of its own serve in order.
type fillQueue struct {
	waiting []*pendingFill
	pruneAt int // the length at which obsolete gaps are removed from the queue
	workers int
}

// A pendingFill is a gap that waits for FillGap, or a page that waits to be read.
type pendingFill struct {
	sub    *Subscriber
	id     home.ClientID // the subscriber's ID at the gap; if it changes, the gap is obsolete
	gap    Gap
	report frame.Server // the frame that reports the gap to the client
	page   *pageRequest // if set, it replaces gap and report
	queued time.Time
}

// startFillLocked queues a call of FillGap and moves the subscriber to stateFilling. When the call
// returns, the subscriber gets report, then the returned messages, and then catches up from the
// ring. If the hub does not fill gaps or is stopping, startFillLocked returns false and the caller
// must send report.
func (d *Delivery) startFillLocked(s *Subscriber, gap Gap, report frame.Server) bool {
	if d.filler.fn == nil || s.conn.Translated {
		return false
	}
	if !d.queueFillLocked(&d.filler.gaps, &pendingFill{sub: s, gap: gap, report: report}) {
		return false
	}

	if s.filled == nil {
		s.filled = &filledSet{}
	}
	return true
}

// queueFillLocked hands p to a worker and suspends its subscriber, unless the hub is stopping.
func (d *Delivery) queueFillLocked(q *fillQueue, p *pendingFill) bool {
	if q.workers < maxConcurrentFills {
		if !d.cfg.Spawn(func(ctx context.Context) { d.fillGaps(ctx, q) }) {
			return false
		}
		q.workers++
	}

	// A subscriber that ends or attaches again leaves an obsolete entry. Such entries are removed
	// whenever the queue has doubled.
	if len(q.waiting) >= q.pruneAt {
		q.waiting = slices.DeleteFunc(q.waiting, func(p *pendingFill) bool { return d.attached[p.id] != p.sub })
		q.pruneAt = 2*len(q.waiting) + maxConcurrentFills
	}

	s := p.sub
	p.id = s.id
	p.queued = time.Now()
	q.waiting = append(q.waiting, p)

	s.state = stateFilling
	s.replay = true
	s.slow = false
	s.trackLag()
	return true
}

// fillGaps is a worker. It returns when the queue is empty.
func (d *Delivery) fillGaps(ctx context.Context, q *fillQueue) {
	for {
		var p *pendingFill
		var fill FillFunc
		fillCtx := ctx
		d.WithLock(func() {
			p = d.nextFillLocked(q)
			fill = d.filler.fn
			if q == &d.filler.gaps && d.filler.pages != nil {
				fillCtx = context.WithValue(ctx, postponeKey{}, true)
			}
		})
		if p == nil {
			return
		}

		if p.page != nil {
			records, err := d.filler.readPage(ctx, p)
			d.do(func() {
				if err == nil {
					d.filler.respondedAt = time.Now()
				}
				d.finishPageLocked(p, records)
			})
			continue
		}

		before, _ := d.up.Position(p.gap.Topic)
		messages, err := d.filler.call(cursor.WithEnd(fillCtx, before), fill, p)
		frames := d.filler.frames.encode(p.gap.Topic, messages)
		d.do(func() {
			postponed := errors.Is(err, ErrPostponed) && d.attached[p.id] == p.sub
			if postponed && d.queueFillLocked(&d.filler.backlogs, p) {
				return
			}

			if err == nil || errors.Is(err, ErrUnfilled) {
				d.filler.respondedAt = time.Now()
			}
			d.finishFillLocked(p, messages, frames, err, before)
		})
	}
}

// nextFillLocked takes a gap from the queue, or ends the worker and returns nil. While FillGap only
// fails or hangs, it reports the gaps that have waited for fillTimeout as unfilled.
func (d *Delivery) nextFillLocked(q *fillQueue) *pendingFill {
	for len(q.waiting) > 0 {
		p := q.waiting[0]
		q.waiting[0] = nil
		q.waiting = q.waiting[1:]
		if d.attached[p.id] != p.sub {
			continue
		}

		if min(time.Since(p.queued), time.Since(d.filler.respondedAt)) < fillTimeout {
			return p
		}
		if p.page != nil {
			d.finishPageLocked(p, nil)
		} else {
			d.finishFillLocked(p, nil, nil, context.DeadlineExceeded, cursor.Position{})
		}
	}

	q.waiting = nil
	q.workers--
	return nil
}

// finishFillLocked sends the report of a gap and its messages. The log ended at before when FillGap
// was called, and err is the error of that call.
func (d *Delivery) finishFillLocked(
	p *pendingFill, messages []Message, frames []*sock.Frame, err error, before cursor.Position,
) {
	s := p.sub
	topic := p.gap.Topic
	report := p.report
	if d.attached[p.id] != s {
		return
	}

	filled := err == nil
	if !filled && s.conn.HasDevice && !errors.Is(err, ErrUnfilled) {
		// The client cannot reload its state, and an Ack would move its cursor past the gap.
		s.conn.Sock.Close(closeTryLater, "the missed messages cannot be read now")
		return
	}

	report.Filled = filled
	if filled {
		report.Fills = len(messages)
	}

	after, _ := d.up.Position(topic)
	s.filled.add(messages, before.Offset, after.Offset)
	if filled && follow.IsLoss(p.gap.Reason) {
		// The client's last message may have been published again.
		s.filled.cover(p.gap.After, after.Offset)
	}

	s.fills = append([]*sock.Frame{sock.Text(frame.Marshal(report))}, frames...)
	for _, m := range messages {
		if m.ID != "" {
			s.lastID = m.ID
		}
	}
	d.catchUpLocked(s)
}

// call runs fill for a gap and logs its failure.
func (f *gapFiller) call(ctx context.Context, fill FillFunc, p *pendingFill) (messages []Message, err error) {
	ctx, cancel := p.sub.conn.Sock.Bind(ctx)
	defer cancel()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	limited, stop := context.WithTimeout(ctx, fillTimeout)
	defer stop()
	messages, err = fill(limited, p.gap)
	if err != nil && ctx.Err() == nil && !errors.Is(err, ErrUnfilled) && !errors.Is(err, ErrPostponed) {
		f.log.Warn("gap not filled", "topic", p.gap.Topic, "user", p.gap.Owner.User(), "error", err)
	}
	return messages, err
}
