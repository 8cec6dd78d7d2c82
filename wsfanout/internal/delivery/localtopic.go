package delivery

import (
	"context"
	"sync"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// batchSize is how many subscribers are served in one batch, so that a large broadcast does not
// block small topics. A topic with more subscribers is large. The worker, ServeLarge, serves the
// large topics in rotation, one batch at a time.
const batchSize = 256

// A Topic is a topic with subscribers on this node. The exec of its shard guards it. The
// events of a small topic are delivered at once, and those of a large one wait in its queue.
type Topic struct {
	name   string
	shard  *Shard
	opts   Options
	Subs   []*Subscriber
	queue  []*topicEvent
	served int  // Subs[:served] have received queue[0]
	listed bool // the topic is in Shard.large
	full   bool // the topic is in Delivery.fullTopics

	epoch       cursor.Term // the epoch of the last record; see epochText
	epochString string

	kept      map[string]*keptEphemeral // with Conflate, the newest ephemeral message by key
	keptCount uint64                    // the number of the latest message in kept

	traffic topicTraffic
}

// A topicEvent is an event of the protocol on its way to a topic's subscribers. Exactly one of
// answer and deliver is set.
type topicEvent struct {
	answer  *home.Answer
	deliver *home.Deliver
	frames  []*preparedFrame // one for each of deliver.Records, encoded on first use
}

// lane returns the writer lane for the topic's frames. Large topics use their own, so that a
// broadcast does not delay small topics.
func (t *Topic) lane() sock.Lane {
	if len(t.Subs) > batchSize {
		return sock.Bulk
	}
	return sock.Direct
}

func (t *Topic) add(s *Subscriber) {
	s.index = len(t.Subs)
	t.Subs = append(t.Subs, s)
}

// remove deletes a subscriber and keeps those that have received the current event in front.
func (t *Topic) remove(s *Subscriber) {
	if s.index < t.served {
		t.served--
		t.swap(s.index, t.served)
	}

	last := len(t.Subs) - 1
	t.swap(s.index, last)
	t.Subs[last] = nil
	t.Subs = t.Subs[:last]
}

func (t *Topic) swap(i, j int) {
	t.Subs[i], t.Subs[j] = t.Subs[j], t.Subs[i]
	t.Subs[i].index = i
	t.Subs[j].index = j
}

// handleEventLocked delivers an event of a small topic and queues one of a large topic.
func (d *Delivery) handleEventLocked(topic string, e topicEvent) {
	t := d.Topics[topic]
	switch {
	case t == nil:
		return
	case len(t.queue) == 0 && (e.answer != nil || len(t.Subs) <= batchSize):
		// The event does not outlive this call, so it can borrow the shard's slice for its frames.
		e.frames = t.shard.frames[:0]
		d.fanOutLocked(t, &e, 0, len(t.Subs))
		clear(e.frames)
		t.shard.frames = e.frames
		return
	}

	t.queue = append(t.queue, new(e))
	d.backlog.Add(1)
	if !t.full && len(t.queue) >= maxTopicQueue {
		t.full = true
		d.fullTopics.Store(topic, make(chan struct{}))
	}

	if !t.listed {
		t.listed = true
		t.shard.large = append(t.shard.large, t)
		t.shard.busy.Store(true)
		d.wakeWorker()
	}
}

func (d *Delivery) wakeWorker() {
	select {
	case d.wakeLarge <- struct{}{}:
	default:
	}
}

// drainedConns lists the sockets that can take frames again.
type drainedConns struct {
	sync.Mutex
	conns []*Client
}

// drainedPerBatch is how many drained connections are resumed between two batches.
const drainedPerBatch = 4

// serveDrained resumes some drained sockets and reports whether there were any.
func (d *Delivery) serveDrained() bool {
	d.drained.Lock()
	n := min(drainedPerBatch, len(d.drained.conns))
	var some [drainedPerBatch]*Client
	copy(some[:], d.drained.conns[:n])
	clear(d.drained.conns[:n])
	d.drained.conns = d.drained.conns[n:]
	if len(d.drained.conns) == 0 {
		d.drained.conns = nil
	}
	d.drained.Unlock()

	if n == 0 {
		return false
	}

	d.WithLock(func() {
		for _, c := range some[:n] {
			d.resumeLocked(c)
		}
	})
	return true
}

// fanOutLocked delivers an event to t.Subs[from:to]. An answer goes only to the subscriber that it
// is for.
func (d *Delivery) fanOutLocked(t *Topic, e *topicEvent, from, to int) {
	if e.answer != nil {
		d.handleAnswerLocked(e.answer)
		return
	}

	// The event's first batch encodes the records, and later batches use the same frames.
	if len(e.frames) == 0 {
		t.traffic.messages += uint32(len(e.deliver.Records))
		for _, rec := range e.deliver.Records {
			p := d.encodeLocked(t, rec)
			e.frames = append(e.frames, p)
			d.keepEphemeralLocked(t, rec, p)
		}
	}

	lane := t.lane()
	for _, s := range t.Subs[from:to] {
		d.deliverLocked(s, e, lane)
	}
}

// nextBusy returns the next shard in the rotation whose large topics have queued events, or nil.
func (d *Delivery) nextBusy() *Shard {
	first := int(d.nextShard.Load())
	for i := first; i < first+Shards; i++ {
		if s := &d.shards[i%Shards]; s.busy.Load() {
			d.nextShard.Store(int64(i+1) % Shards)
			return s
		}
	}
	return nil
}

// serveBatch delivers one batch of the next large topic and reports whether there was such a topic.
// It locks all of delivery only if the topic's next event is an answer or contains a gap.
func (d *Delivery) serveBatch() bool {
	s := d.nextBusy()
	if s == nil {
		return false
	}

	s.exec.Lock()
	d.drainShardLocked(s)
	needsAll := len(s.large) > 0 && len(s.large[0].queue) > 0 && !onlyMessages(s.large[0].queue[0].deliver)
	if !needsAll {
		d.serveBatchLocked(s)
	}
	s.exec.Unlock()

	if needsAll {
		d.WithLock(func() { d.serveBatchLocked(s) })
	}

	// New events and steps do not wait for the next batch.
	d.FlushShard(s)
	d.Flush()
	return true
}

// serveBatchLocked delivers the oldest event of the shard's next large topic to up to batchSize
// subscribers, or to fewer if the event has several records. If the topic has more to deliver, it
// moves to the end of the rotation.
func (d *Delivery) serveBatchLocked(s *Shard) {
	if len(s.large) == 0 {
		return
	}

	t := s.large[0]
	s.large = append(s.large[:0], s.large[1:]...)

	if len(t.queue) > 0 {
		e := t.queue[0]
		n := batchSize
		if e.deliver != nil {
			n = max(1, batchSize/max(1, len(e.deliver.Records)))
		}
		to := min(len(t.Subs), t.served+n)
		if e.answer != nil {
			to = len(t.Subs)
		}

		from := t.served
		t.served = to
		d.fanOutLocked(t, e, from, to)

		if t.served >= len(t.Subs) {
			t.served = 0
			t.queue[0] = nil
			t.queue = t.queue[1:]
			d.backlog.Add(-1)
			d.unblockPublishersLocked(t)
		}
	}

	t.listed = len(t.queue) > 0
	if t.listed {
		s.large = append(s.large, t)
	} else {
		t.queue = nil
	}
	s.busy.Store(len(s.large) > 0)
}

// ServeLarge is the worker goroutine. It alternates between the batches of large topics and
// resuming drained connections until ctx ends.
func (d *Delivery) ServeLarge(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.wakeLarge:
		}

		var slice sock.TimeSlice
		slice.Begin()
		d.pool.Cork(true)
		for more := true; more && ctx.Err() == nil; {
			more = d.serveBatch()
			more = d.serveDrained() || more
			slice.Yield()
		}
		d.pool.Cork(false)
	}
}

// maxTopicQueue is the queue length of a large topic at which its publishers wait. maxBacklog is
// the total at which peers wait. It is much higher because their links carry other topics too.
const (
	maxTopicQueue = 16
	maxBacklog    = 4096
)

// ThrottlePublisher blocks a publisher while the queue of its topic is full.
func (d *Delivery) ThrottlePublisher(ctx context.Context, topic string) {
	for d.backlog.Load() > 0 {
		space, full := d.fullTopics.Load(topic)
		if !full {
			return
		}

		select {
		case <-space.(chan struct{}):
		case <-ctx.Done():
			return
		case <-d.done:
			return
		}
	}
}

// ThrottlePeer makes the goroutine that receives from a peer or the broker serve large topics while
// delivery lags far behind. That keeps it from receiving more.
func (d *Delivery) ThrottlePeer() {
	for d.backlog.Load() > maxBacklog && d.serveBatch() {
	}
}

// unblockPublishersLocked unblocks the publishers of a topic whose queue has become short.
func (d *Delivery) unblockPublishersLocked(t *Topic) {
	if t.full && len(t.queue) < maxTopicQueue/2 {
		t.full = false
		space, _ := d.fullTopics.LoadAndDelete(t.name)
		close(space.(chan struct{}))
	}
}

// dropTopicLocked forgets a topic without subscribers.
func (d *Delivery) dropTopicLocked(t *Topic) {
	delete(d.Topics, t.name)
	d.backlog.Add(int64(-len(t.queue)))
	t.queue = nil
	t.served = 0
	d.unblockPublishersLocked(t)
}
