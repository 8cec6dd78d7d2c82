package wsfanout

import (
	"github.com/nines-go/nines/internal/serving"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// Ephemeral messages are never acknowledged, so the send window of publishes does not hold them
// back. They would fill the transport's buffer, which a slow link needs many seconds to empty.
const (
	// maxEphemeral is how many bytes of ephemeral messages may wait for a congested link.
	maxEphemeral = 8 << 20
	// congestedAbove is the transport's backlog, in bytes, above which a link is congested.
	congestedAbove = 4 << 20
)

// admitEphemeral counts an ephemeral message, or returns false if it must be dropped. The caller
// holds p.mu.
func (p *peer) admitEphemeral(size int) bool {
	if p.ephemeral > maxEphemeral {
		backlog := serving.Backlog(p.env.transport, p.id)
		p.ephemeral = min(p.ephemeral, p.queued+p.posting+backlog)
		if p.ephemeral > maxEphemeral && backlog > congestedAbove {
			return false
		}
	}

	p.ephemeral += size
	return true
}

// admit counts a message for the peer's backlog, or returns false if it must be dropped. The caller
// holds p.mu.
func (p *peer) admit(m wire.Message) bool {
	switch m := m.(type) { // Other messages are bounded by the publishes in flight.
	case *wire.Live:
		r := m.Record
		if r.Kind == wire.Ephemeral && !p.admitEphemeral(len(m.Topic)+len(r.ID)+len(r.Data)) {
			return false
		}
		p.queued += len(r.Data)
	case *wire.Pub:
		if !m.Ephemeral {
			break
		}
		if !p.admitEphemeral(len(m.Topic) + len(m.ID) + len(m.Data)) {
			return false
		}
		p.queued += len(m.Data)
	}
	return true
}
