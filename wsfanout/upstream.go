package wsfanout

import (
	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/presence"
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
