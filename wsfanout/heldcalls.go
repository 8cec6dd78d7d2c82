package wsfanout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

// heldPollInterval is how often a hub with held calls checks whether their member has responded.
const heldPollInterval = tickInterval / 5

// heldCalls keeps the calls to members that have yet to respond to their first greeting. The calls
// keep their order. One whose caller has returned is dropped, as it could undo a later removal.
type heldCalls struct {
	mu     sync.Mutex
	byNode map[string][]heldCall // has a key while a goroutine sends that node's calls
}

type heldCall struct {
	ctx   context.Context // ends when the caller returns
	id    uint64
	cmd   command // shares no memory with the caller
	began time.Duration
	known uint64 // the number of the newest revocation at that time
}

// add queues c if the node is awaited or has earlier calls. The caller that gets first must call
// next until that returns false.
func (h *heldCalls) add(node string, c heldCall, awaited bool) (queued, first bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	calls, sending := h.byNode[node]
	if !sending && !awaited {
		return false, false
	}
	if h.byNode == nil {
		h.byNode = map[string][]heldCall{}
	}
	c.cmd.Topics, c.cmd.Data = slices.Clone(c.cmd.Topics), slices.Clone(c.cmd.Data)
	h.byNode[node] = append(calls, c)
	return true, !sending
}

// next removes and returns the oldest call to a node, if there is one.
func (h *heldCalls) next(node string) (heldCall, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	calls := h.byNode[node]
	if len(calls) == 0 {
		delete(h.byNode, node)
		return heldCall{}, false
	}
	h.byNode[node] = calls[1:]
	return calls[0], true
}

// hold takes over the sending of a call and returns true, unless the caller may post it at once.
func (cm *commander) hold(ctx context.Context, to string, id uint64, cmd *command, awaited bool) bool {
	queued, first := cm.held.add(to, heldCall{ctx, id, *cmd, cm.proto.now(), cm.revoker.revoked.number.Load()}, awaited)
	if first {
		cm.proto.tasks.spawn(func(ctx context.Context) { cm.sendHeld(ctx, to) })
	}
	return queued
}

// sendHeld waits until it is known whether a member takes commands, and then posts or ends its
// held calls.
func (cm *commander) sendHeld(ctx context.Context, to string) {
	for cm.hubState(to) == errAwaited {
		if backoff.Sleep(ctx, heldPollInterval) != nil {
			return
		}
	}
	for c, ok := cm.held.next(to); ok; c, ok = cm.held.next(to) {
		if err := cm.hubState(to); err != nil {
			cm.calls.end(c.id, unreachable(to, err))
		} else {
			cm.postHeld(ctx, to, c)
		}
	}
}

// postHeld tries to post a call until its caller returns or running ends.
func (cm *commander) postHeld(running context.Context, to string, c heldCall) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	defer context.AfterFunc(running, cancel)()
	for ctx.Err() == nil {
		// Removals travel with the greeting, so later ones have arrived and must not be undone.
		if c.cmd.Op == opSubscribe {
			removed := cm.revoker.revoked.removedSince(c.cmd.User, c.known, c.began)
			c.cmd.Topics = slices.DeleteFunc(c.cmd.Topics, func(t string) bool { return removed[t] })
		}
		if cm.post(ctx, to, commandMessage{ID: c.id, Command: &c.cmd}.encode()) == nil {
			return
		}
		_ = backoff.Sleep(ctx, tickInterval)
	}
}
