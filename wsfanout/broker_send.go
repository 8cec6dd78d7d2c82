package wsfanout

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxSendBatch bounds a batch, so that a burst is sent by several goroutines.
	maxSendBatch = 256
	// slowSend is how long a batch may take before its other messages are sent concurrently. It
	// matters for a Broker whose Send waits for a round trip, or hangs.
	slowSend = 5 * time.Millisecond
	// maxSendBacklog is the size of unfinished batches above which messages are dropped. Each
	// message counts with its data and sendOverhead.
	maxSendBacklog = 32 << 20
	sendOverhead   = 256
	// maxSendGoroutines bounds the calls of Send in flight, because a goroutine takes far more
	// memory than a small message. Slow batches leave half of them to new batches.
	maxSendGoroutines = 4096
)

// A brokerSender passes ephemeral messages and the tickets of writers to Broker.Send. The messages
// that arrive until a goroutine is ready share that goroutine and its timeout, and the broker's
// client can write them together.
type brokerSender struct {
	broker  Broker
	log     *slog.Logger
	tasks   *taskGroup
	timeout time.Duration // for a batch

	mu      sync.Mutex
	running int        // the goroutines that call Send
	open    *sendBatch // the batch that messages can join, or nil
	backlog int        // the size of all unfinished batches
}

type sendBatch struct {
	messages []outgoing
	size     int
	helpers  int // the further goroutines that a slow batch was given
	taken    atomic.Int32
}

type outgoing struct {
	topic string
	data  []byte
}

// take passes each message to fn that no concurrent call has taken.
func (b *sendBatch) take(fn func(outgoing)) {
	for n := b.taken.Add(1); int(n) <= len(b.messages); n = b.taken.Add(1) {
		fn(b.messages[n-1])
	}
}

// startLocked sends a message, or drops it if the broker does not keep up. The caller holds the
// mutex of a shard.
func (s *brokerSender) startLocked(topic string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.backlog > maxSendBacklog {
		return
	}

	if s.open == nil || len(s.open.messages) == maxSendBatch {
		if s.running >= maxSendGoroutines {
			return
		}
		s.running++
		batch := new(sendBatch)
		s.open = batch
		s.tasks.spawnLocked(func(ctx context.Context) { s.send(ctx, batch) })
	}

	s.open.messages = append(s.open.messages, outgoing{topic, data})
	s.open.size += len(data) + sendOverhead
	s.backlog += len(data) + sendOverhead
}

// send is the goroutine of a batch. It closes the batch to further messages and sends it.
func (s *brokerSender) send(ctx context.Context, batch *sendBatch) {
	runtime.Gosched() // lets the publishers that are ready to run join the batch
	s.mu.Lock()
	if s.open == batch {
		s.open = nil
	}
	s.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	s.sendAll(ctx, batch)

	s.mu.Lock()
	s.running -= 1 + batch.helpers
	s.backlog -= batch.size
	s.mu.Unlock()
}

// sendAll sends the messages of a batch in order, and concurrently those left after slowSend.
func (s *brokerSender) sendAll(ctx context.Context, batch *sendBatch) {
	if len(batch.messages) == 1 {
		s.sendOne(ctx, batch.messages[0])
		return
	}

	sendRest := func() { batch.take(func(m outgoing) { s.sendOne(ctx, m) }) }
	var rest sync.WaitGroup
	rest.Add(1)
	slow := time.AfterFunc(slowSend, func() {
		defer rest.Done()
		s.mu.Lock()
		batch.helpers = max(0, min(len(batch.messages)-int(batch.taken.Load()), maxSendGoroutines/2-s.running))
		s.running += batch.helpers
		s.mu.Unlock()
		for range batch.helpers {
			rest.Go(sendRest)
		}
	})

	sendRest()
	if !slow.Stop() {
		rest.Wait()
	}
}

func (s *brokerSender) sendOne(ctx context.Context, m outgoing) {
	if err := s.broker.Send(ctx, m.topic, m.data); err != nil {
		s.log.Debug("ephemeral message not sent", "topic", m.topic, "error", err)
	}
}
