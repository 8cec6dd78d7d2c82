package wsfanout

import (
	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// leaderOf returns the term of the node that leads the topic, or zero.
func (h *Hub) leaderOf(topic string) cursor.Term {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node == nil {
		return cursor.Term{}
	}
	return h.node.HomeTerm(topic)
}

func (h *Hub) sendPresence(to string, m presence.Message) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peerLocked(to).push(nil, &control{Message: m})
}

func (h *Hub) attach(id, replaces home.ClientID, topic string, from cursor.Cursor) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lockedInput(func() {
		h.node.Attach(h.now(), id, topic, from)
		if replaces != 0 {
			h.node.Detach(h.now(), replaces, topic)
		}
	})
}

func (h *Hub) detach(id home.ClientID, topic string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lockedInput(func() { h.node.Detach(h.now(), id, topic) })
}

func (h *Hub) at(topic string) (cursor.Position, bool) {
	s := h.shardOf(topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	return h.node.At(topic)
}

func (h *Hub) since(topic string, at cursor.Position, buf []*wire.Record) ([]*wire.Record, bool) {
	s := h.shardOf(topic)
	s.mu.Lock()
	defer s.mu.Unlock()
	return h.node.Since(topic, at, buf)
}
