package natsbroker

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/nines-go/nines/wsfanout"
)

const (
	requestTimeout = 5 * time.Second
	checkInterval  = time.Second // between checks for lost messages
	headerSize     = 512         // bytes reserved for the headers of a message
)

// Broker implements wsfanout.Broker and wsfanout.BatchAppender. It is safe for concurrent use, and
// any number of hubs may share it.
type Broker struct {
	cfg      Config
	js       jetstream.JetStream
	status   chan nats.Status
	stop     context.CancelFunc
	done     sync.WaitGroup
	load     load
	infos    sharedInfo
	requests *pipeline
	rollback rollbackDetector

	// maxPayload caches Conn.MaxPayload, which waits while the connection dials or a write blocks.
	maxPayload atomic.Int64

	// repeating has the topics whose latest append had an ID of a former store. The next ones probably
	// do too, so the server would refuse their batches.
	repeating sync.Map

	mu     sync.Mutex
	stream streamState
	follow map[*follower]struct{}
}

var _ wsfanout.Broker = (*Broker)(nil)

// Open creates the stream, or applies the non-zero fields of cfg to an existing one. ctx limits
// only this call.
func Open(ctx context.Context, cfg Config) (*Broker, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg.Stream = cmp.Or(cfg.Stream, "NINES")

	js, err := jetstream.NewWithAPIPrefix(cfg.Conn, cfg.apiPrefix())
	if err != nil {
		return nil, fmt.Errorf("natsbroker: %w", err)
	}

	b := &Broker{cfg: cfg, js: js, requests: newPipeline(cfg.Conn), follow: map[*follower]struct{}{}}
	b.rollback.verifying = make(chan struct{}, 1)
	s, err := b.open(ctx)
	if err != nil {
		return nil, fmt.Errorf("natsbroker: cannot create or update stream %q (%w): %s", cfg.Stream, err, openRemedy(&cfg, err))
	}

	info, err := s.Info(ctx) // The response to a change does not name the stream's server.
	if err == nil {
		info, err = b.renewAfterRestart(ctx, info)
	}
	if err != nil {
		return nil, fmt.Errorf("natsbroker: cannot update stream %q (%w): %s", cfg.Stream, err, openRemedy(&cfg, err))
	}
	b.recordState(info)

	b.status = cfg.Conn.StatusChanged(nats.CONNECTED, nats.RECONNECTING)
	b.maxPayload.Store(cfg.Conn.MaxPayload())
	ctx, b.stop = context.WithCancel(context.WithoutCancel(ctx))
	b.done.Go(b.watch)
	b.done.Go(func() { b.monitor(ctx) })
	return b, nil
}

// The server's codes for a stream whose MaxBytes it cannot reserve.
const (
	codeNoMemory  jetstream.ErrorCode = 10028
	codeNoStorage jetstream.ErrorCode = 10047
)

// openRemedy returns what an operator can do about an error from creating or updating the stream.
func openRemedy(cfg *Config, err error) string {
	const reserved = "the server reserves MaxBytes for each stream; lower it, or raise the account's limit or "
	switch {
	case errors.Is(err, &jetstream.APIError{ErrorCode: codeNoMemory}):
		return reserved + "max_memory_store"
	case errors.Is(err, &jetstream.APIError{ErrorCode: codeNoStorage}):
		return reserved + "max_file_store, which defaults to three quarters of the free disk space"
	case !errors.Is(err, jetstream.ErrJetStreamNotEnabled) && !errors.Is(err, nats.ErrNoResponders):
		return "see the server's log"
	case cfg.Domain != "" || cfg.APIPrefix != "":
		return fmt.Sprintf("no JetStream responds at %s>; check Domain or APIPrefix", cfg.apiPrefix())
	}
	return "start nats-server with -js"
}

// Close stops the Broker's background work. Stop the hubs first. The connection stays open.
func (b *Broker) Close() error {
	b.stop()
	b.cfg.Conn.RemoveStatusListener(b.status)
	b.done.Wait()
	b.requests.close()
	return nil
}

// watch reacts to a lost connection, during which the server may have restarted.
func (b *Broker) watch() {
	for status := range b.status {
		b.rollback.suspect()
		if status == nats.CONNECTED {
			b.reportLossToAll()
			b.maxPayload.Store(b.cfg.Conn.MaxPayload())
		}
	}
}

// monitor looks for losses that the connection does not reveal, because they happen between
// servers or on another server.
func (b *Broker) monitor(ctx context.Context) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	var queue []*follower
	failed := false

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		b.maxPayload.Store(b.cfg.Conn.MaxPayload())
		err := b.verify(ctx, true)
		if err == nil {
			// Check some followers at each tick, and continue with the others at the next.
			limit := sweepLimit
			if failed || len(queue) == 0 {
				queue = b.followers()
			}
			if failed {
				limit = len(queue) // the stream was unreachable, so a loss is likely
			}
			queue, err = b.sweep(ctx, queue, limit)
		}
		failed = err != nil
	}
}

// token encodes a topic as one token of a subject.
func token(topic string) string { return base64.RawURLEncoding.EncodeToString([]byte(topic)) }

// storeSubject returns the subject under which a topic is stored.
func (b *Broker) storeSubject(store, token string) string {
	return b.cfg.Stream + ".in." + store + "." + token
}

// liveSubject returns the subject to which the stream republishes a topic.
func (b *Broker) liveSubject(token string) string { return b.cfg.Stream + ".out." + token }

// Send implements wsfanout.Broker.
func (b *Broker) Send(_ context.Context, topic string, data []byte) error {
	if err := b.cfg.Conn.Publish(b.liveSubject(token(topic)), data); err != nil {
		return fmt.Errorf("natsbroker: send to %q: %w", topic, err)
	}
	return nil
}

// Copies returns the stream's number of replicas.
func (b *Broker) Copies() int { return b.state().replicas }

// MaxData returns the server's max_payload less the room for headers.
func (b *Broker) MaxData() int { return int(b.maxPayload.Load()) - headerSize }
