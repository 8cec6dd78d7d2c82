package natsbroker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/nines-go/nines/wsfanout"
)

const (
	sweepLimit   = 200 // requests per checkInterval while nothing points to a loss
	sweepWorkers = 8
)

// A follower receives a topic through the stream's republishing, which is at most once.
type follower struct {
	token  string
	onLoss func()
	sub    *nats.Subscription

	mu       sync.Mutex
	prefix   string // the subject prefix of the store that the numbers below refer to
	received uint64 // the last sequence number received
	covered  uint64 // the hub has received every message up to this one, or knows that it must read
}

// useStoreLocked forgets the numbers if the store has changed.
func (f *follower) useStoreLocked(prefix string) {
	if f.prefix != prefix {
		f.prefix = prefix
		f.received = 0
		f.covered = 0
	}
}

// receive records a message and reports whether its sequence number has gone back.
func (f *follower) receive(m storedMessage) (back bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.useStoreLocked(prefixOf(m.Subject))
	back = m.Seq <= f.received
	f.received = m.Seq
	f.covered = max(f.covered, m.Seq)
	return back
}

// cover raises covered to seq and returns its former value.
func (f *follower) cover(prefix string, seq uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.useStoreLocked(prefix)
	before := f.covered
	f.covered = max(before, seq)
	return before
}

// Follow implements wsfanout.Broker.
func (b *Broker) Follow(ctx context.Context, topic string, fn func(wsfanout.Entry), onLoss func()) (func(), error) {
	state := b.state()
	f := &follower{token: token(topic), onLoss: onLoss, prefix: b.storeSubject(state.store, ""), covered: state.newest}

	dropped := 0
	sub, err := b.cfg.Conn.Subscribe(b.liveSubject(f.token), func(m *nats.Msg) {
		e := wsfanout.Entry{Data: m.Data}
		// A stored message has its number in a header. A message of Send has none.
		if n := m.Header.Get(nats.JSSequence); n != "" {
			e.Number, _ = strconv.ParseUint(n, 10, 64)
			if e.Number == 0 {
				return
			}
			s := storedMessage{Subject: m.Header.Get(nats.JSSubject), Seq: e.Number, Data: m.Data}
			if f.receive(s) {
				b.rollback.suspect()
			}
			b.rollback.observe(s)
		}
		fn(e)

		// The client library drops messages when its queue is full.
		if n, err := m.Sub.Dropped(); err == nil && n > dropped {
			dropped = n
			onLoss()
		}
	})
	if err != nil {
		return nil, fmt.Errorf("natsbroker: follow %q: %w", topic, err)
	}
	f.sub = sub

	ctx, cancel := context.WithTimeout(ctx, requestTimeout) // FlushWithContext needs a deadline
	defer cancel()
	// The server must know of the subscription before the hub reads the log.
	if err := b.cfg.Conn.FlushWithContext(ctx); err != nil {
		_ = sub.Unsubscribe()
		return nil, fmt.Errorf("natsbroker: follow %q: %w", topic, err)
	}

	b.mu.Lock()
	b.follow[f] = struct{}{}
	b.mu.Unlock()
	return func() {
		b.mu.Lock()
		delete(b.follow, f)
		b.mu.Unlock()
		_ = sub.Unsubscribe() // fails only if the connection is closed
	}, nil
}

func (b *Broker) followers() []*follower {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.follow))
}

func (b *Broker) reportLossToAll() {
	for _, f := range b.followers() {
		f.onLoss()
	}
}

// sweep checks up to limit followers for a missed last message, which no later message would
// reveal. It returns the rest of the queue.
func (b *Broker) sweep(ctx context.Context, queue []*follower, limit int) ([]*follower, error) {
	state := b.state()
	prefix := b.storeSubject(state.store, "")
	var due []*follower
	for ; len(queue) > 0 && len(due) < limit; queue = queue[1:] {
		// A follower needs no check if it is up to date, or still has messages to handle.
		f := queue[0]
		pending, _, err := f.sub.Pending()
		if err == nil && pending == 0 && f.cover(prefix, 0) < state.newest {
			due = append(due, f)
		}
	}

	var wg sync.WaitGroup
	errs := make([]error, min(sweepWorkers, len(due)))
	for w := range errs {
		wg.Go(func() {
			for i := w; i < len(due) && errs[w] == nil; i += len(errs) {
				errs[w] = b.checkTail(ctx, due[i], prefix, state.newest)
			}
		})
	}
	wg.Wait()
	return queue, errors.Join(errs...)
}

// checkTail reports a possible loss to f if its topic has a message, up to the sequence number
// newest, that f has not received.
func (b *Broker) checkTail(ctx context.Context, f *follower, prefix string, newest uint64) error {
	next, err := b.get(ctx, query{Seq: f.cover(prefix, 0) + 1, Next: prefix + f.token})
	if err != nil {
		return err
	}
	if covered := f.cover(prefix, newest); covered < next.Seq && next.Seq <= newest {
		f.onLoss()
	}
	return nil
}
