package wsfanout

import (
	"cmp"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/delivery"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// shardCount is the number of groups of partitions that can publish and receive concurrently.
const shardCount = delivery.Shards

// protocolLock is the lock of the topic protocol, with one mutex per shard. Lock takes all of them
// and gives access to all protocol state. The holder of one shard's mutex may read that state, and
// may change the shard's partitions. Publishing and the messages that it causes need only one.
type protocolLock [shardCount]shard

func (s *protocolLock) Lock() {
	for i := range s {
		s[i].mu.Lock()
	}
}

func (s *protocolLock) Unlock() {
	for i := range s {
		s[i].mu.Unlock()
	}
}

// A shard holds the mutex of an engineShard and the publishes in flight to its topics.
type shard struct {
	mu         sync.Mutex
	engine     engineShard
	waiting    map[home.Handle]*publishCall
	window     int                  // the total weight of the asynchronous calls in waiting
	windowOpen chan struct{}        // closed when the window has room again; nil if nothing waits
	epochs     map[home.Term]string // caches Term.String
	peers      map[string]*peer     // caches peers.byID

	_ [128 - 64]byte // one mutex per pair of cache lines
}

// ShardIndex returns the index of a topic's shard, both in the protocol and in delivery.
func (pr *protocol) ShardIndex(topic string) int {
	return home.PartitionOf(topic, cmp.Or(pr.partitions, wire.Partitions)) % shardCount
}

func (pr *protocol) shardOf(topic string) *shard { return &pr.mu[pr.ShardIndex(topic)] }

// lockShard locks a shard for an input. The engine must learn of a pause before any other input, so
// that a paused leader confirms that it still leads (R23). Only the holder of the whole lock can
// report a pause. If the last such input was a while ago, lockShard therefore makes an empty one
// first.
func (pr *protocol) lockShard(s *shard, now time.Duration) {
	s.mu.Lock()
	if now-pr.pause.lastInput > pr.cfg.timeouts.pause/4 {
		s.mu.Unlock()
		pr.input(func() {})
		s.mu.Lock()
	}
}

// unlockShard passes the shard's outputs on, as inputLocked does for the whole engine. It then
// unlocks the shard, does any follow-up work that needs the whole lock, and delivers the events.
func (pr *protocol) unlockShard(s *shard) {
	out := s.engine.Output()
	var slow []*peer
	for _, f := range out.Frames {
		if p := pr.peers.peerOf(s, f.To); p.queue(f.Messages, nil) {
			slow = append(slow, p)
		}
	}
	for i := range out.Acks {
		s.ackLocked(&out.Acks[i], pr.count)
	}

	deliveryShard := pr.delivery.Shard(s.engine.Index())
	inShard := false
	flush := len(out.Events) > 0
	for _, e := range out.Events {
		if pr.delivery.EnqueueInShard(deliveryShard, e) {
			inShard = true
		} else {
			pr.routeEventLocked(e)
		}
	}

	s.engine.Reset()
	overBudget := s.engine.NeedsEviction()
	s.mu.Unlock()

	if overBudget || len(slow) > 0 {
		pr.input(func() {
			for _, p := range slow {
				pr.reportBacklogLocked(p)
			}
			if s.engine.NeedsEviction() {
				pr.mesh.Evict(pr.now())
			}
		})
	}

	if inShard {
		pr.delivery.FlushShard(deliveryShard)
	}
	if flush {
		pr.delivery.Flush()
	}
}

// epochText returns t.String() without allocating. The shard is locked.
func (s *shard) epochText(t home.Term) string {
	text, ok := s.epochs[t]
	if !ok {
		if len(s.epochs) >= wire.Partitions {
			clear(s.epochs)
		}
		text = t.String()
		s.epochs[t] = text
	}
	return text
}
