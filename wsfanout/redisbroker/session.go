package redisbroker

import (
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// A session ends if it has not received any of maxMissedPings pings.
const (
	pingInterval   = time.Second
	maxMissedPings = 5
)

// A session is one connection for subscriptions. It ends at the first failure other than a refusal:
// go-redis would reconnect, but it subscribes to all channels with one command, which a cluster refuses.
type session struct {
	master *redis.Client
	conn   *redis.PubSub
	echo   string      // without a cluster, the channel of the pings
	echoes atomic.Bool // the server has confirmed the subscription to echo
	missed atomic.Int32
	wake   chan struct{}

	mu      sync.Mutex
	changes []change
}

// A change is a subscription or an unsubscription that waits to be sent.
type change struct {
	channel   string
	subscribe bool
}

// sessionEvents receives the events of sessions, on one goroutine for each.
type sessionEvents interface {
	onMessage(s *session, channel, payload string)
	onSubscription(s *session, channel string, begun bool)
	onFailure(s *session, ended bool)
	onFull()
}

// startSession opens a session on a master, and reports its events until it ends.
func startSession(srv *servers, master *redis.Client, events sessionEvents) *session {
	ctx, end := context.WithCancel(srv.ctx)
	s := &session{master: master, conn: master.SSubscribe(ctx), wake: make(chan struct{}, 1)}
	if srv.cluster == nil {
		s.echo = srv.Prefix + rand.Text()
		s.request(s.echo, true)
	}

	srv.spawn(func() {
		var wg sync.WaitGroup
		wg.Go(func() { s.write(ctx); s.conn.Close() })
		s.read(ctx, events)
		end()
		events.onFailure(s, true)
		wg.Wait()
	})
	return s
}

// request queues a change of the subscriptions.
func (s *session) request(channel string, subscribe bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changes = append(s.changes, change{channel, subscribe})
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// write sends pings and changes until one fails, too many pings are missed, or ctx ends.
func (s *session) write(ctx context.Context) {
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if s.missed.Add(1) > maxMissedPings || s.ping(ctx) != nil {
				return
			}
		case <-s.wake:
		}

		s.mu.Lock()
		changes := s.changes
		s.changes = nil
		s.mu.Unlock()
		for _, c := range changes {
			apply := s.conn.SUnsubscribe
			if c.subscribe {
				apply = s.conn.SSubscribe
			}
			if apply(ctx, c.channel) != nil {
				return
			}
		}
	}
}

// ping tests the connection. Sentinel or DNS may name another master while the old one still
// responds, so outside a cluster the ping takes the way of a message.
func (s *session) ping(ctx context.Context) error {
	if s.echo == "" {
		return s.conn.Ping(ctx)
	}
	if !s.echoes.Load() { // A full server may have refused it.
		s.request(s.echo, true)
	}
	return s.master.SPublish(ctx, s.echo, "").Err()
}

// read passes the replies of the connection to events until the connection fails.
func (s *session) read(ctx context.Context, events sessionEvents) {
	for {
		reply, err := s.conn.Receive(ctx)
		switch {
		case err == nil:
		case isRedirection(err):
			events.onFailure(s, false)
		case redis.HasErrorPrefix(err, "OOM"): // Newer servers refuse subscriptions while they are full.
			events.onFull()
			events.onFailure(s, false)
		default:
			return
		}

		s.missed.Store(0)
		switch r := reply.(type) {
		case *redis.Message:
			events.onMessage(s, r.Channel, r.Payload)
		case *redis.Subscription:
			if r.Channel == s.echo {
				s.echoes.Store(true)
			} else {
				events.onSubscription(s, r.Channel, r.Kind == "ssubscribe")
			}
		}
	}
}
