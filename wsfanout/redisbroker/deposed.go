package redisbroker

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	auditInterval = 2 * time.Second
	writeTTL      = 10 * time.Minute // how long a write is remembered
	maxAudits     = 512              // requests in flight
)

// recentWrites finds the writes that went to a deposed master. Such a master acknowledges them until
// it or its clients learn of the failover. Subscribers on the new master have had their gap by then,
// so only the writer can know that they need another.
type recentWrites struct {
	mu      sync.Mutex
	servers map[*redis.Client]string // the replication ID in each master's latest reply
	last    map[write]time.Time
	changed time.Time // when servers last changed
	audited time.Time
}

// A write identifies the writes to one log on one server, which is named by its replication ID.
type write struct {
	master      *redis.Client
	server, key string
}

// note records a reply of the script.
func (r *recentWrites) note(w write, stored bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.servers[w.master] != w.server {
		r.servers[w.master] = w.server
		r.changed = now
	}
	if stored {
		r.last[w] = now
	}
}

// keys returns the logs of the remembered writes, possibly with repeats.
func (r *recentWrites) keys() (keys []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w := range r.last {
		keys = append(keys, w.key)
	}
	return keys
}

// due returns copies of last and servers. They can be large, so it does that only once in
// checkInterval unless a server has changed within that time.
func (r *recentWrites) due(now time.Time) (map[write]time.Time, map[*redis.Client]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.changed) > checkInterval && now.Sub(r.audited) < checkInterval {
		return nil, nil
	}
	r.audited = now
	maps.DeleteFunc(r.last, func(_ write, at time.Time) bool { return now.Sub(at) > writeTTL })
	return maps.Clone(r.last), maps.Clone(r.servers)
}

// audit makes each log whose server has changed since a write begin a new epoch, unless it has done
// so after that write.
func (b *batcher) audit(ctx context.Context) {
	r := &b.writes
	all, servers := r.due(time.Now())

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()

	slots := make(chan struct{}, maxAudits)
	for w, at := range all {
		if master, err := b.masterOf(ctx, w.key); err != nil || ctx.Err() != nil {
			return
		} else if master == w.master && servers[master] == w.server {
			continue
		}

		slots <- struct{}{}
		wg.Go(func() {
			_, err := b.do(ctx, opDoubt, []any{w.key}, time.Since(at).Milliseconds(), w.server)
			<-slots
			r.mu.Lock()
			defer r.mu.Unlock()
			if err == nil && r.last[w].Equal(at) {
				delete(r.last, w)
			}
		})
	}
}
