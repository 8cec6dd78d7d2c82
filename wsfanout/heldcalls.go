package wsfanout

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/serving"
)

// heldPollInterval is how often the oldest held call checks whether its member has responded.
const heldPollInterval = tickInterval / 5

// heldCalls orders the calls to members that have yet to respond to their first greeting. Each
// caller posts its own command in its turn, so nothing is posted after its call has returned.
type heldCalls struct {
	mu     sync.Mutex
	byNode map[string]*list.List // the turns of a node's calls, oldest first; never empty
}

// join returns a channel that is closed once the earlier calls to a node have left. It returns nil
// if there are none and the node is not awaited. Otherwise the caller must call leave once.
func (h *heldCalls) join(node string, awaited bool) (turn <-chan struct{}, leave func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	queue := h.byNode[node]
	if queue == nil && !awaited {
		return nil, nil
	}
	mine := make(chan struct{})
	if queue == nil {
		if h.byNode == nil {
			h.byNode = map[string]*list.List{}
		}
		queue = list.New()
		h.byNode[node] = queue
		close(mine)
	}
	place := queue.PushBack(mine)
	return mine, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		hadTurn := queue.Front() == place
		queue.Remove(place)
		if queue.Len() == 0 {
			delete(h.byNode, node)
		} else if hadTurn {
			close(queue.Front().Value.(chan struct{}))
		}
	}
}

// inTurn calls post at once, or when a held call has its turn. If it does not call post, it returns
// the cause of ctx or the reason why the node takes no commands.
func (cm *commander) inTurn(ctx context.Context, to string, awaited bool, post func(held bool)) error {
	turn, leave := cm.held.join(to, awaited)
	if turn != nil {
		defer leave()
		if err := cm.waitForTurn(ctx, to, turn, awaited); err != nil {
			return err
		}
	}
	post(turn != nil)
	return nil
}

// probe returns a channel that is closed if a member reports that it runs no hub. A hub handles
// transportTopic before it accepts connections, so the member then has none. The result holds only
// for calls that began earlier, because a hub may start at any time.
func (cm *commander) probe(ctx context.Context, to string) <-chan struct{} {
	t, ok := cm.cfg.Transport.(serving.Requester)
	if !ok {
		return nil
	}
	noHub := make(chan struct{})
	go func() {
		response, err := t.Request(ctx, to, serving.HandlersTopic, []byte(transportTopic))
		if err == nil && string(response) == serving.NoHandler {
			close(noHub)
		}
	}()
	return noHub
}

// waitForTurn returns nil once a held call has its turn and the node takes commands. Only the call
// that has its turn polls, because hubState takes the protocol lock.
func (cm *commander) waitForTurn(ctx context.Context, to string, turn <-chan struct{}, awaited bool) error {
	var noHub <-chan struct{}
	if awaited {
		noHub = cm.probe(ctx, to)
	}
	// A member that cannot report that it runs no hub must not make a short call fail.
	var patience, poll <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok && awaited {
		patience = time.After(time.Until(deadline) / 2)
	}
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-noHub:
			return errNoHub
		case <-patience:
			if err := cm.hubState(to); err == errAwaited {
				return errNoHub
			} else if err != nil {
				return err
			}
			continue
		case <-turn:
			turn = nil
		case <-poll:
		}
		if err := cm.hubState(to); err != errAwaited {
			return err
		}
		poll = time.After(heldPollInterval)
	}
}
