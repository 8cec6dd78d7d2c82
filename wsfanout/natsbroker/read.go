package natsbroker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/hint"
)

const (
	maxFetch   = 256
	minSkipped = 32 // the number of entries that cost more to read than a search
)

var errSkipped = errors.New("messages were lost on their way from the stream")

// Last implements wsfanout.Broker.
func (b *Broker) Last(ctx context.Context, topic string) (wsfanout.Log, error) {
	hint.TakeSpan(ctx) // The hub learns from this that Read takes spans.
	l, _, err := b.last(ctx, topic)
	if err != nil {
		return wsfanout.Log{}, fmt.Errorf("natsbroker: read the last entry of %q: %w", topic, err)
	}
	return l, nil
}

// verified returns the stream once there is no sign that it has lost messages under its store ID.
func (b *Broker) verified(ctx context.Context) (jetstream.Stream, error) {
	for {
		if err := b.verify(ctx, false); err != nil {
			return nil, err
		}

		store := b.state().store
		seen := b.rollback.newest(b.storeSubject(store, ""))
		s, err := b.infos.get(ctx, b.info)
		if err != nil {
			return nil, err
		}

		// A stream that ends before a message that this process has seen may have been rolled back.
		if info := s.CachedInfo(); storeOf(&info.Config) != store || info.State.LastSeq >= seen {
			return s, nil
		}
		b.rollback.suspect()
	}
}

// last returns the log of a topic with only its last entry, and the stream that it came from.
func (b *Broker) last(ctx context.Context, topic string) (l wsfanout.Log, s jetstream.Stream, err error) {
	if s, err = b.verified(ctx); err != nil {
		return l, nil, err
	}
	info := s.CachedInfo()
	l = wsfanout.Log{ID: storeOf(&info.Config), Oldest: max(1, info.State.FirstSeq), Newest: info.State.LastSeq}
	if info.State.Msgs == 0 {
		l.Oldest = l.Newest + 1
	}

	m, err := b.get(ctx, query{Last: b.storeSubject(l.ID, token(topic))})
	if err != nil || m.Seq == 0 {
		return l, s, err
	}

	b.rollback.observe(m)
	l.Newest = max(l.Newest, m.Seq)
	l.Entries = []wsfanout.Entry{{Number: m.Seq, Data: m.Data}}
	return l, s, nil
}

// Read implements wsfanout.Broker.
func (b *Broker) Read(ctx context.Context, topic string, after uint64) (wsfanout.Log, error) {
	l, s, err := b.last(ctx, topic)
	if err == nil && len(l.Entries) > 0 {
		if last := l.Entries[0].Number; last <= after {
			l.Entries = nil
		} else {
			subject := b.storeSubject(l.ID, token(topic))
			span := hint.TakeSpan(ctx)
			// If only a span is wanted, find its start instead of reading all entries before it.
			if span.From > minSkipped || (span.From > 1 && span.Count > 0) {
				after, err = b.seek(ctx, subject, span, max(after, l.Oldest-1), last)
			}
			if err == nil {
				l.Entries, err = readRange(ctx, s, subject, after, last, cmp.Or(span.Count, math.MaxUint64))
			}
		}
	}

	if err != nil {
		return wsfanout.Log{}, fmt.Errorf("natsbroker: read %q: %w", topic, err)
	}
	return l, nil
}

// seek returns the number after which a span begins, which is below last. Numbers count the messages
// of all subjects, so it searches by bisection.
func (b *Broker) seek(ctx context.Context, subject string, span hint.Span, after, last uint64) (uint64, error) {
	for high := last; after+1 < high; {
		middle := after + (high-after)/2
		m, err := b.get(ctx, query{Seq: middle, Next: subject})
		switch offset := span.Offset(m.Data); {
		case err != nil || offset == 0:
			return after, err
		case offset > span.From:
			high = middle
		case offset == span.From || m.Seq >= last:
			return min(m.Seq, last) - 1, nil
		default:
			after = m.Seq
		}
	}
	return after, nil
}

// readRange reads at most count of a subject's messages with numbers above after, up to last, which
// exists.
func readRange(ctx context.Context, s jetstream.Stream, subject string, after, last, count uint64) ([]wsfanout.Entry, error) {
	c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
		FilterSubject:     subject,
		DeliverPolicy:     jetstream.DeliverByStartSequencePolicy,
		OptStartSeq:       after + 1,
		AckPolicy:         jetstream.AckNonePolicy,
		MemoryStorage:     true,
		Replicas:          1,
		InactiveThreshold: 10 * time.Second,
	})
	if err != nil {
		return nil, err
	}
	// If this fails, the consumer expires.
	defer func() { _ = s.DeleteConsumer(ctx, c.CachedInfo().Name) }()

	var entries []wsfanout.Entry
	for {
		batch, err := c.Fetch(int(min(maxFetch, count-uint64(len(entries)), max(1, c.CachedInfo().NumPending))), jetstream.FetchContext(ctx))
		if err != nil {
			return nil, err
		}
		for m := range batch.Messages() {
			meta, err := m.Metadata()
			if err != nil {
				return nil, err
			}
			entries = append(entries, wsfanout.Entry{Number: meta.Sequence.Stream, Data: m.Data()})
			// The consumer numbers its deliveries, so a hole shows that one was lost.
			if meta.Sequence.Consumer != uint64(len(entries)) {
				return nil, errSkipped
			}
			if meta.Sequence.Stream >= last || uint64(len(entries)) == count {
				return entries, nil
			}
		}

		if err := batch.Error(); err != nil {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
}
