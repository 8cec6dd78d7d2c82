package link

import (
	"context"
	"time"
)

// A blocking post runs ahead of the acknowledgements by at most paceAbove bytes, or by what the
// round trip needs at paceRate. A smaller window leaves the sender and the receiver waiting for
// each other; a larger one only adds queueing delay. TryPost does not wait and can fill the
// retention.
const (
	paceAbove = 2 << 20
	paceRate  = 1 << 30               // bytes a second
	paceFor   = 20 * time.Millisecond // without an acknowledgement
)

// pacing is that of one lane.
type pacing struct {
	above  int           // bytes
	caught chan struct{} // closed when posts that wait may go on; made by the first of them
	lame   bool          // the peer acknowledged nothing for paceFor: something else limits it, and nobody waits until it does
}

// aheadLocked reports whether a post that may wait shall.
func (p *peer) aheadLocked(o *outLane) bool {
	return o.retained > o.pace.above && p.up && !o.pace.lame
}

// paceLocked lets a peer that keeps acknowledging catch up. It gives up p.mu meanwhile.
func (p *peer) paceLocked(ctx context.Context, o *outLane) {
	timer := time.NewTimer(paceFor)
	defer timer.Stop()
	for acked := o.acked; p.aheadLocked(o); acked = o.acked {
		if o.pace.caught == nil {
			o.pace.caught = make(chan struct{})
		}
		caught := o.pace.caught
		p.mu.Unlock()
		late, ended := false, false
		select {
		case <-caught:
		case <-p.end:
			ended = true
		case <-ctx.Done():
			ended = true
		case <-timer.C:
			late = true
		}
		p.mu.Lock()
		if ended {
			return
		}
		if late {
			o.pace.lame = o.pace.lame || o.acked == acked
			timer.Reset(paceFor)
		}
	}
}

// caughtUp is called when acknowledgements have freed something.
func (o *outLane) caughtUp() {
	o.pace.lame = false
	if o.retained <= o.pace.above/2 && o.pace.caught != nil {
		close(o.pace.caught)
		o.pace.caught = nil
	}
}
