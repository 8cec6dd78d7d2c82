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
	// fastSend is less than any round trip. A Send that succeeds within it only buffers.
	fastSend = 10 * time.Microsecond
)

// A brokerSender passes ephemeral messages and turns to Broker.Send. The messages that arrive until
// a goroutine is ready share that goroutine and its timeout, and the broker's client can write them
// together.
type brokerSender struct {
	broker Broker
	log    *slog.Logger
	tasks  *taskGroup

	// buffers is set once a Send has been fast. Until then a batch has one message, so that no
	// message waits for the round trip of another.
	buffers atomic.Bool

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
	if s.open == nil || len(*s.open) == maxSendBatch || !s.buffers.Load() {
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
	for _, m := range *batch {
		if err := s.broker.Send(ctx, m.topic, m.data); err != nil {
			s.log.Debug("ephemeral message not sent", "topic", m.topic, "error", err)
		} else if !s.buffers.Load() && time.Since(began) < fastSend {
			s.buffers.Store(true)
		}
	}
}
