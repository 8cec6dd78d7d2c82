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

// take counts one use of the key, or reports false if it has been used most times.
func (q *quota) take(key string, most int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now := time.Now(); q.count == nil || now.Sub(q.began) >= q.window {
		q.began = now
		q.count = map[string]int{}
	}
	if q.count[key] >= most {
		return false
	}
	q.count[key]++
	return true
}
