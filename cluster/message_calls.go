package cluster

import (
	"fmt"
	"math"
	"sync"
)

// pendingCalls holds the sends and requests that are waiting for an acknowledgement or a response.
// A call is removed under the lock before its result is delivered, so it gets at most one result.
type pendingCalls struct {
	mu     sync.Mutex
	lastID uint64
	byID   map[uint64]*call
}

// call is one pending send or request.
type call struct {
	to      string
	session uint64          // the link's session when the call began
	done    chan callResult // has room for the result, so delivering it never blocks
}

type callResult struct {
	payload []byte
	err     error
}

func newPendingCalls() *pendingCalls { return &pendingCalls{byID: map[uint64]*call{}} }

// add registers a call and returns its ID, which is never 0. The caller must remove it afterwards.
func (c *pendingCalls) add(to string, session uint64) (uint64, *call) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.lastID++
	pending := &call{to: to, session: session, done: make(chan callResult, 1)}
	c.byID[c.lastID] = pending
	return c.lastID, pending
}

func (c *pendingCalls) remove(id uint64) {
	c.mu.Lock()
	delete(c.byID, id)
	c.mu.Unlock()
}

// finish delivers the result of a call. It ignores a call that has ended or went to another member.
func (c *pendingCalls) finish(from string, id uint64, res callResult) {
	c.mu.Lock()
	pending := c.byID[id]
	if pending != nil && pending.to == from {
		delete(c.byID, id)
	} else {
		pending = nil
	}
	c.mu.Unlock()

	if pending != nil {
		pending.done <- res
	}
}

// fail ends all calls to a member with err. If to is empty, it ends the calls to all members.
func (c *pendingCalls) fail(to string, err error) { c.failBefore(to, math.MaxUint64, err) }

// failBefore is like fail, but ends only the calls that began in a session before the given one.
func (c *pendingCalls) failBefore(to string, session uint64, err error) {
	c.mu.Lock()
	var ended []*call
	for id, pending := range c.byID {
		if to == "" || (pending.to == to && pending.session < session) {
			ended = append(ended, pending)
			delete(c.byID, id)
		}
	}
	c.mu.Unlock()

	for _, pending := range ended {
		pending.done <- callResult{err: err}
	}
}

// decodeResponse converts a kindResponse message into the result of its call. It copies the body.
func decodeResponse(from string, m message) callResult {
	body := append([]byte(nil), m.body[1:]...)
	switch m.body[0] {
	case statusOK:
		return callResult{payload: body}
	case statusNoHandler:
		return callResult{err: ErrNoHandler}
	case statusTooLarge:
		return callResult{err: fmt.Errorf("the reply: %w", ErrTooLarge)}
	case statusClosed:
		return callResult{err: ErrNoMember}
	}
	return callResult{err: &RemoteError{From: from, Text: string(body)}}
}
