package wsfanout

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// admission decides whether the hub takes another connection, and counts those that it has taken.
type admission struct {
	mu     *protocolLock // the protocol lock, which orders enter and setAccept
	accept atomic.Bool   // the hub is running and not draining; changed with mu held

	// suspended says that the transport's node is not serving. It changes only while all of
	// delivery is locked.
	suspended atomic.Bool
	started   chan struct{} // closed when accept has first been set

	// handlers counts the goroutines that serve connections. It rises from zero only in enter, so
	// it may be waited for once accept is false.
	handlers sync.WaitGroup
	open     atomic.Int64 // connections, including those in the handshake
	counts   connCounts
}

func (a *admission) setAccept(on bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.accept.Store(on)
}

// accepts reports whether the hub takes new connections.
func (a *admission) accepts() bool { return a.accept.Load() && !a.suspended.Load() }

// enter adds the caller to handlers, unless the hub is not accepting connections. If it returns
// true, the caller must call handlers.Done.
func (a *admission) enter() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.accepts() {
		return false
	}
	a.handlers.Add(1)
	return true
}

// connCounts counts connections per user and per address, including those in the handshake.
type connCounts struct {
	mu     sync.Mutex
	counts map[[2]string]int // by kind ("user" or "address") and the user or address
}

// acquire counts a connection and returns true, unless the count has reached limit.
func (c *connCounts) acquire(kind, key string, limit int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	k := [2]string{kind, key}
	if c.counts[k] >= limit {
		return false
	}

	if c.counts == nil {
		c.counts = map[[2]string]int{}
	}
	c.counts[k]++
	return true
}

// release undoes acquire.
func (c *connCounts) release(kind, key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := [2]string{kind, key}
	c.counts[k]--
	if c.counts[k] == 0 {
		delete(c.counts, k)
	}
}

// burstSeconds is the capacity of a tokenBucket, in seconds of its rate.
const burstSeconds = 5

// A tokenBucket limits the frames or the bytes per second of one connection. It is not safe for
// concurrent use.
type tokenBucket struct {
	rate, tokens float64
	last         time.Time
}

func newTokenBucket(perSecond int) tokenBucket {
	return tokenBucket{rate: float64(perSecond), tokens: burstSeconds * float64(perSecond), last: time.Now()}
}

// take charges n tokens and returns how long the bucket stays overdrawn, or 0.
func (b *tokenBucket) take(n int, now time.Time) time.Duration {
	b.tokens = min(burstSeconds*b.rate, b.tokens+now.Sub(b.last).Seconds()*b.rate) - float64(n)
	b.last = now
	if b.tokens >= 0 {
		return 0
	}
	return 1 + time.Duration(-b.tokens/b.rate*float64(time.Second))
}

// cost returns the time in which the bucket gains n tokens.
func (b *tokenBucket) cost(n int) time.Duration {
	return 1 + time.Duration(float64(n)/b.rate*float64(time.Second))
}

// remoteHost is the default Config.RemoteAddr. It returns the host of the TCP peer, which behind a
// proxy is the proxy.
func remoteHost(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr
	}
	return host
}

func (c *connCounts) count(kind, key string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[[2]string{kind, key}]
}

// limitedAddress returns the address that counts for MaxPerAddress, or "" if there is none.
func (h *Hub) limitedAddress(r *http.Request) string {
	if h.cfg.MaxPerAddress == 0 {
		return ""
	}
	return h.cfg.RemoteAddr(r)
}
