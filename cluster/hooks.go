package cluster

import (
	"context"
	"sync"
)

// hookQueue holds the changes that have not been passed to Hooks.MemberChanged. It keeps only the
// latest state of each member, so a slow hook cannot make it grow without bound.
type hookQueue struct {
	mu      sync.Mutex
	members map[string]Member
	order   []string
	added   wakeup
}

func newHookQueue() *hookQueue {
	return &hookQueue{members: map[string]Member{}, added: newWakeup()}
}

func (q *hookQueue) add(members []Member) {
	q.mu.Lock()
	for _, m := range members {
		if _, ok := q.members[m.ID]; !ok {
			q.order = append(q.order, m.ID)
		}
		q.members[m.ID] = m
	}
	q.mu.Unlock()
	q.added.wake()
}

// next removes and returns the member that has waited longest.
func (q *hookQueue) next() (m Member, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		return m, false
	}

	m = q.members[q.order[0]]
	delete(q.members, m.ID)
	q.order = q.order[1:]
	return m, true
}

// run passes the queued changes to memberChanged, one at a time, until ctx ends.
func (q *hookQueue) run(ctx context.Context, memberChanged func(Member)) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.added:
		}

		for m, ok := q.next(); ok && ctx.Err() == nil; m, ok = q.next() {
			memberChanged(m)
		}
	}
}
