package wsfanout

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// Each shard admits asynchronous publishes until their weight reaches shardWindow. The weight of
// one is its size, but at least minWeight.
const (
	shardWindow = 2 << 20
	minWeight   = 2 << 10
)

// A Publication is one message for PublishBatch.
type Publication struct {
	Topic   string
	Data    []byte
	Options PublishOptions
}

// A PublishResult is what Publish would have returned for one message of a batch.
type PublishResult struct {
	Position Position
	Err      error
}

// A PendingPublish is a message that PublishAsync has accepted.
type PendingPublish struct {
	call   publishCall
	waiter waiter
}

// Done returns a channel that is closed when the publish has succeeded or failed. That takes at
// most 30 seconds.
func (p *PendingPublish) Done() <-chan struct{} { return p.waiter.done }

// Wait returns the result of the publish, as Publish does. If ctx ends first, Wait returns an error
// that wraps ErrUncertain and the publish continues. Wait may be called repeatedly and
// concurrently.
func (p *PendingPublish) Wait(ctx context.Context) (Position, error) {
	if !p.waiter.wait(ctx) {
		return Position{}, fmt.Errorf("%w: %w", ErrUncertain, context.Cause(ctx))
	}
	return p.call.result.Position, p.call.result.Err
}

// PublishAsync is like Publish but returns before the message is acknowledged. If it returns an
// error, the message was not published. data may be changed afterwards, and ctx does not affect
// the publish once PublishAsync has returned. Shutdown waits for accepted messages.
//
// Messages that one goroutine publishes to a topic keep their order, also when a node fails. A
// message that fails may be missing between them, or appear later.
//
// PublishAsync blocks while too much is unacknowledged: 1,024 messages or 2 MiB in the topic's
// share of the hub, which has 16 such shares.
func (h *Hub) PublishAsync(ctx context.Context, topic string, data []byte, opts *PublishOptions) (*PendingPublish, error) {
	m, err := h.publisher.prepare(topic, data, opts)
	if err != nil {
		return nil, err
	}

	p := &PendingPublish{waiter: waiter{done: make(chan struct{})}}
	p.waiter.remaining.Store(1)
	p.call = publishCall{waiter: &p.waiter, weight: max(len(m.Data), minWeight)}
	if err := h.publisher.submit(ctx, m, &p.call); err != nil {
		return nil, err
	}
	return p, nil
}

// PublishBatch publishes messages to any topics and waits for all of them. It is much faster than
// calling Publish in a loop. Order and backpressure are those of PublishAsync.
//
// If a message is invalid, PublishBatch publishes none and returns no results. Otherwise the batch
// is not atomic: there is one result per message, and the error is that of the first failed one.
// A batch whose messages have IDs can safely be published again as a whole.
func (h *Hub) PublishBatch(ctx context.Context, batch []Publication) ([]PublishResult, error) {
	messages := make([]home.Publish, len(batch))
	for i := range batch {
		var err error
		if messages[i], err = h.publisher.prepare(batch[i].Topic, batch[i].Data, &batch[i].Options); err != nil {
			return nil, fmt.Errorf("message %d of the batch: %w", i, err)
		}
	}

	// The extra count keeps the waiter from finishing before all messages are submitted.
	w := &waiter{done: make(chan struct{})}
	w.remaining.Store(int64(len(batch)) + 1)
	calls := make([]publishCall, len(batch))
	var refused error // After one refusal the rest is not sent, so that no message is skipped.
	for i, m := range messages {
		c := &calls[i]
		*c = publishCall{waiter: w, weight: max(len(m.Data), minWeight)}
		if refused == nil {
			refused = h.publisher.submit(ctx, m, c)
		}
		if refused != nil {
			c.result.Err = refused
			w.finish()
		}
	}
	w.finish()

	if !w.wait(ctx) {
		h.publisher.abandon(calls, context.Cause(ctx))
	}

	results := make([]PublishResult, len(batch))
	var first error
	for i := range calls {
		results[i] = calls[i].result
		if results[i].Err != nil && first == nil {
			first = fmt.Errorf("message %d of the batch: %w", i, results[i].Err)
		}
	}
	return results, first
}
