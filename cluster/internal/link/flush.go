package link

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	flushPollInterval = 100 * time.Millisecond
	flushDownTimeout  = time.Second // time allowed for a link that is down to reconnect
)

var errStalled = errors.New("it acknowledges nothing")

// Flush waits until every peer has acknowledged all frames posted so far, or its link has finished.
// It returns an error for each peer that acknowledges nothing for the duration stalled, or for one
// second while its link is down. Such a peer is cut off, or its handlers are blocked.
func (m *Mesh) Flush(ctx context.Context, stalled time.Duration) map[string]error {
	var wg sync.WaitGroup
	var mu sync.Mutex
	errs := map[string]error{}
	for _, p := range *m.peers.Load() {
		wg.Go(func() {
			if err := p.flush(ctx, stalled); err != nil {
				mu.Lock()
				errs[p.id] = err
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return errs
}

// flush implements Mesh.Flush for one link.
func (p *peer) flush(ctx context.Context, stalled time.Duration) error {
	var want [lanes]uint64
	p.mu.Lock()
	for l := range want {
		want[l] = p.out[l].nextSeq - 1
	}

	for lastAck := time.Now(); ; {
		done := true
		for l := range want {
			done = done && p.out[l].acked >= want[l]
		}
		quiet := time.Since(lastAck)
		timedOut := quiet >= stalled || (!p.up && quiet >= flushDownTimeout)
		if done || timedOut || p.finished.Load() {
			p.mu.Unlock()
			if timedOut && !done {
				return errStalled
			}
			return nil
		}

		if p.ackSignal == nil {
			p.ackSignal = make(chan struct{})
		}
		acked := p.ackSignal
		p.mu.Unlock()

		select {
		case <-acked:
			lastAck = time.Now()
		case <-time.After(flushPollInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		p.mu.Lock()
	}
}
