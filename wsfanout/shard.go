package wsfanout

import (
	"cmp"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// shardCount is the number of groups of partitions that can publish and receive concurrently.
const shardCount = 16

// shards is the hub's lock. Lock takes every shard's mutex and gives access to all protocol state.
// The holder of one shard's mutex may read that state, and may change the shard's partitions.
// Publishing and the messages that it causes need only one.
type shards [shardCount]shard

func (s *shards) Lock() {
	for i := range s {
		s[i].mu.Lock()
	}
}

func (s *shards) Unlock() {
	for i := range s {
		s[i].mu.Unlock()
	}
}

// A shard is the hub's side of a home.Shard.
type shard struct {
	mu      sync.Mutex
	mesh    *home.Shard // nil with a Broker
	waiting map[home.Handle]*publishing
	window  int                  // weight of the asynchronous publishes among them
	room    chan struct{}        // closed when the window has room again; nil if nothing waits
	epochs  map[home.Term]string // caches Term.String
	peers   map[string]*peer     // caches Hub.peers

	_ [128 - 56]byte // one mutex per pair of cache lines
}

func (h *Hub) shardIndex(topic string) int {
	return home.PartitionOf(topic, cmp.Or(h.partitions, wire.Partitions)) % shardCount
}

func (h *Hub) shardOf(topic string) *shard { return &h.mu[h.shardIndex(topic)] }

// lockShard locks a shard for input. The protocol must learn of a pause before anything else, and
// only the holder of the whole lock can tell it.
func (h *Hub) lockShard(s *shard, now time.Duration) {
	s.mu.Lock()
	if now-h.last > pauseAfter/4 {
		s.mu.Unlock()
		h.input(func() {})
		s.mu.Lock()
	}
}

// unlockShard carries out what the shard's inputs have asked for, unlocks it and delivers.
func (h *Hub) unlockShard(s *shard) {
	out := s.mesh.Output()
	var slow []*peer
	for _, f := range out.Frames {
		if p := h.peerOf(s, f.To); p.queue(f.Messages, nil) {
			slow = append(slow, p)
		}
	}
	for i := range out.Acks {
		h.ackLocked(s, &out.Acks[i])
	}
	sockets := &h.delivery.shards[s.mesh.Index()]
	inShard, flush := false, len(out.Events) > 0
	for _, e := range out.Events {
		if h.delivery.enqueueIn(sockets, e) {
			inShard = true
		} else {
			h.eventLocked(e)
		}
	}
	s.mesh.Reset()
	crowded := s.mesh.Crowded()
	s.mu.Unlock()
	if crowded || len(slow) > 0 {
		h.input(func() {
			for _, p := range slow {
				p.reportBacklogLocked()
			}
			if s.mesh.Crowded() {
				h.mesh.Evict(h.now())
			}
		})
	}
	if inShard {
		h.delivery.flushShard(sockets)
	}
	if flush {
		h.delivery.flush()
	}
}

// peerOf is peerLocked for the holder of one shard.
func (h *Hub) peerOf(s *shard, id string) *peer {
	p := s.peers[id]
	if p == nil {
		h.peersMu.Lock()
		p = h.peerLocked(id)
		h.peersMu.Unlock()
		s.peers[id] = p
	}
	return p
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

// receiveMessages gives the protocol the messages of one frame, in order.
func (h *Hub) receiveMessages(from string, messages []wire.Message) {
	now := h.now()
	for len(messages) > 0 {
		n := h.receiveInShard(now, from, messages)
		if n == 0 {
			n = h.receiveInNode(from, messages)
		}
		messages = messages[n:]
	}
}

// receiveInShard handles the leading messages that belong to one shard and returns their number.
func (h *Hub) receiveInShard(now time.Duration, from string, messages []wire.Message) (n int) {
	if h.mesh == nil {
		return 0
	}
	mesh := h.mesh.ShardFor(messages[0])
	if mesh == nil {
		return 0
	}
	s := &h.mu[mesh.Index()]
	h.lockShard(s, now)
	if p := h.peerOf(s, from); p.hub && !p.stopped && !p.interrupted && !p.unsure && p.away == nil {
		for ; n < len(messages) && h.mesh.ShardFor(messages[n]) == mesh; n++ {
			mesh.Receive(now, from, messages[n])
		}
	}
	h.unlockShard(s)
	return n
}

// receiveInNode handles the first message, and those after it that no shard can handle, under the
// whole lock. It returns their number.
func (h *Hub) receiveInNode(from string, messages []wire.Message) int {
	n := 1
	for n < len(messages) && (h.mesh == nil || h.mesh.ShardFor(messages[n]) == nil) {
		n++
	}
	if h.known(from) {
		h.look()
	}
	h.input(func() {
		if p := h.peerLocked(from); !p.stopped {
			h.returnedLocked(p)
			p.resume()
			h.node.Receive(h.now(), from, messages[:n])
		}
	})
	return n
}
