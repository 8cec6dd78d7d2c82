package link

import (
	"context"
	"time"
)

// Pacing keeps a blocking post from running ahead of the acknowledgements by more than
// minPaceWindow bytes, or by the bytes that paceRate sends in one round trip if that is more. A
// smaller window leaves the sender and the receiver waiting for each other; a larger one only adds
// queueing delay. TryPost is not paced and can fill the retention.
const (
	minPaceWindow = 2 << 20
	paceRate      = 1 << 30               // bytes per second
	paceTimeout   = 20 * time.Millisecond // longest wait for an acknowledgement
)

// pacing is the pacing state of one lane.
type pacing struct {
	window   int           // retained bytes above which posts wait
	caughtUp chan struct{} // made by the first waiting post; closed when half the window is free
	// stalled is set when the peer has acknowledged nothing for paceTimeout. Waiting does not help
	// such a peer, so pacing is off until an acknowledgement frees memory.
	stalled bool
}

// mustPaceLocked reports whether a blocking post must wait for the peer to catch up.
func (p *peer) mustPaceLocked(o *outLane) bool {
	return o.retained > o.pace.window && p.up && !o.pace.stalled
}

// paceLocked waits until the peer has caught up or stalled, the link is down or finished, or ctx
// ends. It releases p.mu while it waits.
func (p *peer) paceLocked(ctx context.Context, o *outLane) {
	timer := time.NewTimer(paceTimeout)
	defer timer.Stop()

	for acked := o.acked; p.mustPaceLocked(o); acked = o.acked {
		if o.pace.caughtUp == nil {
			o.pace.caughtUp = make(chan struct{})
		}
		caughtUp := o.pace.caughtUp
		p.mu.Unlock()

		timedOut := false
		ended := false
		select {
		case <-caughtUp:
		case <-p.done:
			ended = true
		case <-ctx.Done():
			ended = true
		case <-timer.C:
			timedOut = true
		}

		p.mu.Lock()
		if ended {
			return
		}
		if timedOut {
			o.pace.stalled = o.pace.stalled || o.acked == acked
			timer.Reset(paceTimeout)
		}
	}
}

// resumePaced is called when an acknowledgement has freed memory. It wakes the paced posts once at
// most half of the window is in use.
func (o *outLane) resumePaced() {
	o.pace.stalled = false
	if o.retained <= o.pace.window/2 && o.pace.caughtUp != nil {
		close(o.pace.caughtUp)
		o.pace.caughtUp = nil
	}
}
