package relay

import (
	"errors"
	"sync/atomic"
	"time"
)

// probeInterval is how long a failure may stand before the broker is probed.
const probeInterval = time.Second

// brokerHealth holds the result of the broker's latest response. A failure makes the hub unready,
// and an unready hub may get no client whose request would show that the broker is back. The hub
// therefore probes the broker until a request succeeds.
type brokerHealth struct {
	failure atomic.Pointer[failure] // nil after a success
	probing bool                    // belongs to the shard that probes
}

type failure struct {
	err error
	at  time.Duration
}

// record notes the result of a response. ErrMoved counts as a success.
func (h *brokerHealth) record(now time.Duration, err error) {
	if err != nil && !errors.Is(err, ErrMoved) {
		h.failure.Store(&failure{err, now})
	} else if h.failure.Load() != nil {
		h.failure.Store(nil)
	}
}

// probe makes a request if one is due. It is a read, so it leaves nothing in the broker. It does not
// name the topic that failed, because the broker may refuse that one forever.
func (h *brokerHealth) probe(s *Shard) {
	if f := h.failure.Load(); f != nil && !h.probing && s.now-f.at >= probeInterval {
		h.probing = true
		s.request(Request{Kind: Tail, Topic: TurnTopic, Urgent: true}, func(*Result) { h.probing = false })
	}
}
