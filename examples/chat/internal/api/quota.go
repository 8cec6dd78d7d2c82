package api

import (
	"sync"
	"time"
)

// quota counts what each key has done in the current window, on this server.
type quota struct {
	window time.Duration

	mu    sync.Mutex
	began time.Time
	count map[string]int
}

// bound is how often one key may do it in a window.
type bound struct {
	key  string
	most int
}

// take counts one use for each key. If a key has reached its bound, it counts none and reports
// false.
func (q *quota) take(bounds ...bound) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now := time.Now(); q.count == nil || now.Sub(q.began) >= q.window {
		q.began, q.count = now, map[string]int{}
	}
	for _, b := range bounds {
		if q.count[b.key] >= b.most {
			return false
		}
	}
	for _, b := range bounds {
		q.count[b.key]++
	}
	return true
}

// giveBack takes one back for each key.
func (q *quota) giveBack(bounds ...bound) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, b := range bounds {
		if n := q.count[b.key]; n > 1 {
			q.count[b.key] = n - 1
		} else {
			delete(q.count, b.key)
		}
	}
}
