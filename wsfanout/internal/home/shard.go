package home

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A Shard is the data path of some partitions. Methods of different shards may run concurrently,
// because they change only their own partitions and atomic counters. No method of the
// Node may run at the same time as a method of a shard, except for Shard and ShardOf.
type Shard struct {
	node     *Node
	index    int
	now      time.Duration
	out      Output
	loopback []Message // messages from this node to itself
	pool     wire.Pool

	edges    map[string]*edge             // by topic
	requests uint64                       // the number of the latest SUB
	byID     map[windowID]*pendingPublish // pending publishes whose ID the caller has chosen
	free     []*pendingPublish
	grown    int // bytes stored since the budget was last enforced
	stats    Stats

	_ [64]byte // keeps neighboring shards off each other's cache lines
}

// Index returns the shard's number, from 0 to Config.Shards-1.
func (s *Shard) Index() int { return s.index }

// Shard returns the shard with an index.
func (n *Node) Shard(index int) *Shard { return &n.shards[index] }

// ShardOf returns the shard of a topic.
func (n *Node) ShardOf(topic string) *Shard {
	return &n.shards[PartitionOf(topic, len(n.partitions))%len(n.shards)]
}

// ShardFor returns the shard that can receive a message, or nil if only the Node can.
func (n *Node) ShardFor(m Message) *Shard {
	switch m.(type) {
	case *wire.Pub, *wire.PubAck, *wire.Rep, *wire.RepAck, *wire.Live:
		return &n.shards[m.Partition()%len(n.shards)]
	}
	return nil
}

// Publish is Node.Publish for a topic of this shard.
func (s *Shard) Publish(now time.Duration, p Publish) (Handle, error) {
	s.now = max(s.now, now)
	h, err := s.node.publish(p)
	s.runLoopback()
	return h, err
}

// Receive is Node.Receive for a message of this shard.
func (s *Shard) Receive(now time.Duration, from string, m Message) {
	s.now = max(s.now, now)
	s.node.handle(from, m)
	s.runLoopback()
}

// Output returns the results of the shard's inputs. Its frames and slices are valid until Reset;
// its events may be kept. Received messages must stay unchanged until then too.
func (s *Shard) Output() *Output { return &s.out }

// Reset discards the output and reuses its memory.
func (s *Shard) Reset() {
	o := &s.out
	for i := range o.Frames {
		clear(o.Frames[i].Messages)
	}
	clear(o.Acks)
	clear(o.Events)
	o.Frames = o.Frames[:0]
	o.Acks = o.Acks[:0]
	o.Events = o.Events[:0]
	s.pool.Reset()
}

// NeedsEviction reports whether the shard has stored so much that Node.Evict should not wait for a
// tick.
func (s *Shard) NeedsEviction() bool { return s.grown > s.node.cfg.NodeBytes/16/len(s.node.shards) }

// runLoopback handles the messages that the shard has sent to this node itself, and reports whether
// there were any.
func (s *Shard) runLoopback() bool {
	if len(s.loopback) == 0 {
		return false
	}

	// Handling a message may append further ones.
	for i := 0; i < len(s.loopback); i++ {
		s.node.handle(s.node.cfg.ID, s.loopback[i])
	}

	clear(s.loopback)
	s.loopback = s.loopback[:0]
	return true
}

// send queues a message for a peer, or for this node itself.
func (s *Shard) send(to string, bulk bool, m Message) {
	if to == s.node.cfg.ID {
		s.loopback = append(s.loopback, m)
		return
	}
	if to == "" {
		return
	}

	f := s.frame(to, bulk)
	if a, ok := m.(*wire.RepAck); ok && len(f.Messages) > 0 {
		// Acknowledgements are cumulative, so a REPACK can replace the one before it.
		if b, ok := f.Messages[len(f.Messages)-1].(*wire.RepAck); ok && mayMerge(a, b) {
			b.Offset = a.Offset
			b.Delivered = a.Delivered
			return
		}
	}
	f.Messages = append(f.Messages, m)
}

// mayMerge reports whether one REPACK can stand for a and b. Its Acked applies to all records that
// it covers, so the two must agree on that.
func mayMerge(a, b *wire.RepAck) bool {
	return b.Part == a.Part && b.Topic == a.Topic && b.Term == a.Term && b.Acked == a.Acked
}

// frame returns the output's frame for a peer and lane, and adds one if there is none.
func (s *Shard) frame(to string, bulk bool) *Frame {
	frames := s.out.Frames
	for i := range frames {
		if f := &frames[i]; f.To == to && f.Bulk == bulk {
			return f
		}
	}

	// Extend the slice without overwriting its next element, whose Messages Reset has kept for
	// reuse.
	if len(frames) == cap(frames) {
		frames = append(frames, Frame{})[:len(frames)]
	}
	s.out.Frames = frames[:len(frames)+1]
	f := &s.out.Frames[len(frames)]
	*f = Frame{To: to, Bulk: bulk, Messages: f.Messages[:0]}
	return f
}
