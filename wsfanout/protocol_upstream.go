package wsfanout

import (
	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// The methods in this file, together with ShardIndex, implement delivery.Upstream.

// LeaderOf returns the term of the node that leads the topic, or zero.
func (pr *protocol) LeaderOf(topic string) cursor.Term {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.node == nil {
		return cursor.Term{}
	}
	return pr.node.LeaderTerm(topic)
}

// SendPresence sends a presence message to a hub, over the bus or its link.
func (pr *protocol) SendPresence(to string, m presence.Message) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if b := pr.peers.busToLocked(to); b != nil {
		b.Post(to, busMessage{Presence: &m}.encode())
		return
	}
	pr.peers.peerLocked(to).push(nil, &control{Message: m})
}

// Attach subscribes a client in the engine. It detaches the client's previous attachment only
// afterwards, so that the node stays subscribed to the topic.
func (pr *protocol) Attach(id, replaces home.ClientID, topic string, from cursor.Cursor) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.inputLocked(func() {
		pr.node.Attach(pr.now(), id, topic, from)
		if replaces != 0 {
			pr.node.Detach(pr.now(), replaces, topic)
		}
	})
}

// Detach ends a client's subscription in the engine.
func (pr *protocol) Detach(id home.ClientID, topic string) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.inputLocked(func() { pr.node.Detach(pr.now(), id, topic) })
}

// Position returns the position of the last record in this node's ring of the topic.
func (pr *protocol) Position(topic string) (cursor.Position, bool) {
	s := pr.shardOf(topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	return pr.node.At(topic)
}

// Since returns the records after a position: as many as buf has capacity for, or all if it has
// none. It returns false if the ring does not hold that position.
func (pr *protocol) Since(topic string, at cursor.Position, buf []*wire.Record) ([]*wire.Record, bool) {
	s := pr.shardOf(topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	return pr.node.Since(topic, at, buf)
}
