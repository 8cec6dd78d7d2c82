package wsfanout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/delivery"
	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/relay"
)

const (
	maxConcurrentBrokerReads = 64
	brokerHeader             = 1 << 10 // bytes of an entry that are reserved for the hub's metadata
)

// A brokerDriver is the engine of a hub with a Broker. It carries out the requests of a relay.Node
// against Config.Broker. Requests run concurrently and without a lock, and the result of each
// becomes an input of the shard that made it.
type brokerDriver struct {
	*relay.Node
	clock
	broker   Broker
	options  func(topic string) TopicOptions
	log      *slog.Logger
	tasks    *taskGroup
	locks    shardLocker
	timeout  time.Duration // for a request
	throttle func()        // slows the caller down while delivery lags
	reads    chan struct{} // a semaphore for reads
	sender   brokerSender
	shards   [shardCount]brokerShard

	appenders appenders
	failures  refusalLimiter
}

// A shardLocker admits inputs to single shards of the protocol.
type shardLocker interface {
	lockShard(s *shard, now time.Duration)
	unlockShard(s *shard)
}

// A brokerShard is the engineShard of a brokerDriver.
type brokerShard struct {
	*relay.Shard
	driver *brokerDriver
	lock   *shard // guards Shard and stops

	// stops holds the stop function of each Broker.Follow by topic. The key "" is for the topic on
	// which this node receives the tickets of other writers. The map is nil after close.
	stops map[string]func()
}

func newBrokerDriver(pr *protocol, id string) *brokerDriver {
	b := pr.cfg.Broker
	timeout := pr.cfg.timeouts.broker
	_, sequenced := b.(Sequencer)

	bd := &brokerDriver{
		Node: relay.New(relay.Config{
			ID:        id,
			Copies:    b.Copies(),
			NodeBytes: int(min(pr.cfg.MaxMemory, math.MaxInt)),
			Taken:     &pr.delivery.Count.Bytes,
			Shards:    shardCount,
			ShardOf:   pr.ShardIndex,
			Withheld:  mayBeWithheld,
			Sequenced: sequenced,
		}),
		clock:     pr.clock,
		broker:    b,
		options:   pr.cfg.optionsOf,
		log:       pr.log,
		tasks:     &pr.tasks,
		locks:     pr,
		timeout:   timeout,
		throttle:  pr.delivery.ThrottlePeer,
		reads:     make(chan struct{}, maxConcurrentBrokerReads),
		sender:    brokerSender{broker: b, log: pr.log, tasks: &pr.tasks, timeout: timeout},
		appenders: appenders{clock: pr.clock, tasks: &pr.tasks, idle: make(chan appendJob), timeout: timeout},
	}

	for i := range bd.shards {
		bd.shards[i] = brokerShard{Shard: bd.Shard(i), driver: bd, lock: &pr.mu[i], stops: map[string]func(){}}
	}
	return bd
}

// mayBeWithheld reports whether some subscribers must not get a message, or it may be conflated.
func mayBeWithheld(data []byte) bool {
	e, err := delivery.DecodeEnvelope(data)
	return err != nil || len(e.ExceptUsers) > 0 || len(e.ExceptConns) > 0 || e.ConflateKey != ""
}

// Tick runs the node's timeouts and ends the goroutines that have nothing to do.
func (bd *brokerDriver) Tick(now time.Duration) {
	bd.appenders.retire()
	bd.Node.Tick(now)
}

// Take starts the requests of all shards and returns their other outputs.
func (bd *brokerDriver) Take() home.Output {
	for i := range bd.shards {
		bs := &bd.shards[i]
		bs.TakeRequests(bs.startLocked)
	}
	return bd.Node.Take()
}

// Reset starts the shard's requests and discards its other outputs.
func (bs *brokerShard) Reset() {
	bs.TakeRequests(bs.startLocked)
	bs.Shard.Reset()
}

// input runs fn as an input of the shard. The caller must hold no lock.
func (bs *brokerShard) input(fn func(now time.Duration)) {
	now := bs.driver.now()
	bs.driver.locks.lockShard(bs.lock, now)
	fn(now)
	bs.driver.locks.unlockShard(bs.lock)
}

// startLocked passes a request to a goroutine. The caller holds the shard's mutex.
func (bs *brokerShard) startLocked(req relay.Request) {
	bd := bs.driver
	switch req.Kind {
	case relay.Append:
		bd.appenders.startLocked(appendJob{bs, req})
	case relay.Send:
		bd.sender.startLocked(req.Topic, req.Data)
	case relay.Close:
		if stop := bs.stops[req.Topic]; stop != nil {
			delete(bs.stops, req.Topic)
			bd.tasks.spawnLocked(func(context.Context) { stop() })
		}
	default:
		own := req // keeps req off the heap in the other cases
		bd.tasks.spawnLocked(func(ctx context.Context) { bs.request(ctx, own) })
	}
}

// request carries out one request under a timeout. Reads wait for the semaphore unless they are
// urgent.
func (bs *brokerShard) request(ctx context.Context, req relay.Request) {
	bd := bs.driver
	if req.Kind == relay.Read || (req.Kind == relay.Tail && !req.Urgent) {
		select {
		case bd.reads <- struct{}{}:
			defer func() { <-bd.reads }()
		case <-ctx.Done():
			return
		}
	}

	ctx, cancel := context.WithTimeout(ctx, bs.driver.timeout)
	defer cancel()
	bs.call(ctx, &req)
}

// call calls the broker and gives the shard the result.
func (bs *brokerShard) call(ctx context.Context, req *relay.Request) {
	var r relay.Result
	bd := bs.driver
	b := bd.broker
	topic := req.Topic
	if req.Span != nil {
		ctx = hint.WithSpan(ctx, req.Span)
	}

	switch req.Kind {
	case relay.Pause:
		time.Sleep(req.Delay)
	case relay.Open:
		r.Limits = bd.limitsOf(topic)
		r.Err = bs.follow(ctx, topic, topic, func(e Entry) {
			bs.input(func(now time.Duration) { bs.Entry(now, topic, relay.Entry(e)) })
			bd.throttle()
		}, func() { bs.input(func(now time.Duration) { bs.ReportLoss(now, topic) }) })
	case relay.Listen:
		r.Err = bs.follow(ctx, "", topic, bd.receiveTicket, func() {})
	case relay.Read:
		r.Log, r.Err = relayLog(b.Read(ctx, topic, req.After))
	case relay.Tail:
		r.Log, r.Err = relayLog(b.Last(ctx, topic))
	case relay.Append:
		r = appendBatch(ctx, b, req)
		if errors.Is(r.Err, ErrMoved) {
			r.Err = relay.ErrMoved
		}
	}

	if r.Err != nil && !errors.Is(r.Err, relay.ErrMoved) && ctx.Err() != context.Canceled {
		bd.logFailure(topic, r.Err)
	}

	bs.input(func(now time.Duration) { bs.HandleResponse(now, req, &r) })
}

// logFailure logs at a limited rate, because an outage of the broker fails the requests of all topics.
func (bd *brokerDriver) logFailure(topic string, err error) {
	const message = "broker request failed; retrying"
	if suppressed, ok := bd.failures.allow(message, bd.now()); ok {
		bd.log.Warn(message, "topic", topic, "error", err, "suppressed", suppressed)
	}
}

// limitsOf returns the retention limits of a topic. Only a Sequencer can apply them.
func (bd *brokerDriver) limitsOf(topic string) hint.Limits {
	var o TopicOptions
	if _, ok := bd.broker.(Sequencer); ok {
		_ = callRecovering(bd.log, "Topic", func() error { o = bd.options(topic); return nil })
	}
	return hint.Limits{Age: o.MaxAge, Bytes: o.MaxBytes}
}

// receiveTicket gives another hub's ticket to the shard of the topic that it is for.
func (bd *brokerDriver) receiveTicket(e Entry) {
	bs := &bd.shards[bd.ShardOfTurn(e.Data).Index()]
	bs.input(func(now time.Duration) { bs.Turn(now, e.Data) })
}

// follow calls Broker.Follow and keeps its stop function under key.
func (bs *brokerShard) follow(ctx context.Context, key, topic string, fn func(Entry), onLoss func()) error {
	stop, err := bs.driver.broker.Follow(ctx, topic, fn, onLoss)
	if err != nil {
		return err
	}

	bs.lock.mu.Lock()
	closed := bs.stops == nil
	if !closed {
		bs.stops[key] = stop
	}
	bs.lock.mu.Unlock()

	if closed {
		stop()
	}
	return nil
}

// appendBatch appends as many of the request's entries as the broker accepts in one round trip.
func appendBatch(ctx context.Context, b Broker, req *relay.Request) relay.Result {
	ids := req.Batch.IDs
	data := req.Batch.Data

	if s, ok := b.(Sequencer); ok {
		repeats := hint.Repeats{}
		ctx = hint.WithRepeats(hint.WithLimits(ctx, req.Batch.Limits), repeats)
		all, err := s.AppendNext(ctx, req.Topic, ids, data, req.Batch.IDTTL)
		if err == nil && len(all) != len(ids) {
			err = fmt.Errorf("AppendNext returned %d positions for %d entries", len(all), len(ids))
		}
		r := relay.Result{Positions: make([]home.Position, len(all)), Repeats: repeats, Err: err}
		for i, at := range all {
			r.Positions[i] = home.Position{Epoch: home.Term{Node: at.Epoch}, Offset: at.Offset}
		}
		return r
	}

	if batcher, ok := b.(BatchAppender); ok && len(ids) > 1 {
		n, last, err := batcher.AppendBatch(ctx, req.Log, req.Topic, ids, req.After, data)
		if n > 0 || err != nil {
			return relay.Result{Count: n, Entry: relay.Entry{Number: last}, Err: err}
		}
	}

	// The broker takes no batches, there is only one entry, or AppendBatch has stored nothing.
	e, again, err := b.Append(ctx, req.Log, req.Topic, ids[0], req.After, data[0])
	return relay.Result{Count: 1, Entry: relay.Entry(e), Duplicate: again, Err: err}
}

func relayLog(l Log, err error) (relay.Log, error) {
	r := relay.Log{ID: l.ID, Oldest: l.Oldest, Newest: l.Newest, Entries: make([]relay.Entry, len(l.Entries))}
	for i, e := range l.Entries {
		r.Entries[i] = relay.Entry(e)
	}
	return r, err
}

// close stops following all topics. A call of Broker.Follow that is still in flight is stopped when
// it returns.
func (bd *brokerDriver) close() {
	for i := range bd.shards {
		bs := &bd.shards[i]
		bs.lock.mu.Lock()
		stops := bs.stops
		bs.stops = nil
		bs.lock.mu.Unlock()
		for _, stop := range stops {
			stop()
		}
	}
}
