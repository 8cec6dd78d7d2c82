package api

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// admissionWait is how long a client's only request waits for a place on a full server.
	admissionWait = 200 * time.Millisecond
	// For crowdedTime after such a wait, a busy client gets only one in crowdedShare of the places.
	crowdedTime  = 10 * time.Second
	crowdedShare = 8
)

// admission bounds the requests in flight. When all places are taken, a client that has no other
// request here gets the next free one, so that a few busy clients cannot crowd out the rest.
// They then get few places for a while, because their requests also slow down those of the others
// in the database.
type admission struct {
	mu       sync.Mutex
	inFlight int
	clients  map[string]int  // requests in flight or waiting, by client
	waiting  []chan struct{} // closed to hand over a place
	crowded  time.Time       // when a client's only request last found no place

	busy map[string]time.Time // when a client was last refused while it had more than its share
}

// enter reports whether a request of the client may be served. If so, leave must follow.
func (a *admission) enter(client string, limit int, wait time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	full := a.inFlight >= limit
	held := a.clients[client]
	share := max(limit/crowdedShare, 1)
	if (held > 0 && full) || (held >= share && a.isThrottledLocked(client)) {
		if held > share {
			a.markBusyLocked(client)
		}
		return false
	}

	if full {
		a.crowded = time.Now()
		if len(a.waiting) >= limit {
			return false
		}
	}

	if a.clients == nil {
		a.clients = map[string]int{}
	}
	a.clients[client]++
	if !full {
		a.inFlight++
		return true
	}

	granted := make(chan struct{})
	a.waiting = append(a.waiting, granted)
	a.mu.Unlock()
	select {
	case <-granted:
	case <-time.After(wait):
	}
	a.mu.Lock()

	// leave removes the channel from the queue when it hands over a place.
	i := slices.Index(a.waiting, granted)
	if i >= 0 {
		a.waiting = slices.Delete(a.waiting, i, i+1)
		a.forgetLocked(client)
	}
	return i < 0
}

// isThrottledLocked reports whether a client is held to its share of the places, because the server
// was recently crowded and the client was recently busy.
func (a *admission) isThrottledLocked(client string) bool {
	return isRecent(a.crowded) && isRecent(a.busy[client])
}

func isRecent(t time.Time) bool { return time.Since(t) < crowdedTime }

func (a *admission) markBusyLocked(client string) {
	if a.busy == nil {
		a.busy = map[string]time.Time{}
	}
	if a.busy[client].IsZero() {
		maps.DeleteFunc(a.busy, func(_ string, at time.Time) bool { return !isRecent(at) })
	}
	a.busy[client] = time.Now()
}

// leave ends a request. Its place passes to the request that has waited longest, if there is one.
func (a *admission) leave(client string, limit int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.forgetLocked(client)
	if len(a.waiting) == 0 || a.inFlight > limit { // a reload may have lowered the limit
		a.inFlight--
		return
	}
	close(a.waiting[0])
	a.waiting = slices.Delete(a.waiting, 0, 1)
}

func (a *admission) forgetLocked(client string) {
	a.clients[client]--
	if a.clients[client] == 0 {
		delete(a.clients, client)
	}
}

func (a *admission) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.inFlight
}

// bounded responds with 503 above MaxRequests, so that the load of a lost server does not take the
// others down.
func (s *API) bounded(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		client := cmp.Or(tokenOf(r), s.clients.network(r))
		if !s.serving.enter(client, s.Config().ServiceSettings.MaxRequests, admissionWait) {
			s.stats.refused.Add(1)
			retryLater(w, "this server is at its request limit: try again")
			return
		}
		defer func() { s.serving.leave(client, s.Config().ServiceSettings.MaxRequests) }()

		rc := http.NewResponseController(w)
		_ = rc.SetWriteDeadline(time.Now().Add(writeTimeout)) // a client that stops reading loses its slot
		defer func() { _ = rc.SetWriteDeadline(time.Time{}) }()
		w.Header().Set("Cache-Control", "no-store")
		next.ServeHTTP(w, r)
	})
}
