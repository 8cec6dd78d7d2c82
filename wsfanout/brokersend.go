package wsfanout

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"time"
)

const (
	// maxSendBatch bounds a batch, so that a burst is sent by several goroutines.
	maxSendBatch = 256
	// slowSend is how long a batch may take before its other messages are sent concurrently. It
	// matters for a Broker whose Send waits for a round trip.
	slowSend = 20 * time.Millisecond
)

// A brokerSender passes ephemeral messages and turns to Broker.Send. The messages that arrive until
// a goroutine is ready share that goroutine and its timeout, and the broker's client can write them
// together.
type brokerSender struct {
	broker Broker
	log    *slog.Logger
	tasks  *taskGroup

	mu   sync.Mutex
	open *[]outgoing // the batch that messages can join, or nil
}

type outgoing struct {
	topic string
	data  []byte
}

// startLocked sends a message. The caller holds the mutex of a shard.
func (s *brokerSender) startLocked(topic string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil || len(*s.open) == maxSendBatch {
		batch := new([]outgoing)
		s.open = batch
		s.tasks.spawnLocked(func(ctx context.Context) { s.send(ctx, batch) })
	}
	*s.open = append(*s.open, outgoing{topic, data})
}

func (s *brokerSender) send(ctx context.Context, batch *[]outgoing) {
	runtime.Gosched() // lets the publishers that are ready to run join the batch
	s.mu.Lock()
	if s.open == batch {
		s.open = nil
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	began := time.Now()
	var rest sync.WaitGroup
	defer rest.Wait()
	for _, m := range *batch {
		if time.Since(began) < slowSend {
			s.sendOne(ctx, m)
		} else {
			rest.Go(func() { s.sendOne(ctx, m) })
		}
	}
}

func (s *brokerSender) sendOne(ctx context.Context, m outgoing) {
	if err := s.broker.Send(ctx, m.topic, m.data); err != nil {
		s.log.Debug("ephemeral message not sent", "topic", m.topic, "error", err)
	}
}
