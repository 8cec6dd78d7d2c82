package dbrouter

import (
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/stretch"
)

// slack is a duration that is added to the timeouts that no Config field sets and whose expiry
// counts against a server: those of probes, lag queries and first connections. It is zero except in
// tests. The configurations of a router share one, and each source starts with a copy.
type slack struct{ atomic.Int64 }

func (s *slack) add(timeout time.Duration) time.Duration { return timeout + time.Duration(s.Load()) }

func init() {
	stretch.Register(func(cfg *Config) {
		cfg.slack = new(slack)
		cfg.slack.Store(int64(stretch.Timeout))
	})
	stretch.Register(func(r *Router) {
		t := r.top.Load()
		t.cfg.slack.Store(int64(stretch.Timeout))
		for _, s := range t.sources() {
			s.slack.Store(int64(stretch.Timeout))
		}
	})
}
