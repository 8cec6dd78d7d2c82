package redisbroker

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/nines-go/nines/wsfanout"
)

// repairInterval is the time between attempts to restore subscriptions.
const repairInterval = 250 * time.Millisecond

// channels keeps a subscription for each followed topic, on the master that has its log. Redis
// delivers a channel's messages in order until it ends the subscription or the connection. So
// followers are notified of a possible loss when a subscription has been restored.
type channels struct {
	*servers
	full *atomic.Bool // see trimIfFull

	mu       sync.Mutex
	byName   map[string]*channel
	sessions map[*redis.Client]*session
	broken   bool // some channel may have no session
}

// A channel is the subscription to one topic, which its followers share.
type channel struct {
	followers []*follower   // replaced, never modified
	session   *session      // where it has been requested, or nil
	confirmed bool          // the server has confirmed that request
	ready     chan struct{} // closed at the first confirmation, and then nil
}

type follower struct {
	mu     sync.Mutex // An ending session may overlap with the next.
	fn     func(wsfanout.Entry)
	onLoss func()
}

// Follow implements wsfanout.Broker. The followers of one master are called one at a time.
func (b *Broker) Follow(ctx context.Context, topic string, fn func(wsfanout.Entry), onLoss func()) (func(), error) {
	cs := &b.channels
	name := b.servers.key(topic)
	f := &follower{fn: fn, onLoss: onLoss}
	stop := sync.OnceFunc(func() { cs.remove(name, f) })
	ready := cs.add(name, f)
	if ready == nil {
		return stop, nil
	}

	cs.subscribe(ctx, name)
	err := errClosed
	select {
	case <-ready:
		return stop, nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-cs.ctx.Done():
	}

	stop()
	return nil, fmt.Errorf("redisbroker: follow %q: %w", topic, err)
}

// add adds a follower. The result is closed when the server has confirmed the subscription, and is
// nil if it has done so already.
func (cs *channels) add(name string, f *follower) (ready <-chan struct{}) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byName[name]
	if c == nil {
		c = &channel{ready: make(chan struct{})}
		cs.byName[name] = c
	}
	c.followers = append(slices.Clip(c.followers), f)
	return c.ready
}

// remove removes a follower, and ends the subscription after the last one.
func (cs *channels) remove(name string, f *follower) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byName[name]
	c.followers = slices.DeleteFunc(slices.Clone(c.followers), func(g *follower) bool { return g == f })
	if len(c.followers) == 0 {
		delete(cs.byName, name)
		if c.session != nil {
			c.session.request(name, false)
		}
	}
}

// subscribe requests a channel from its master, unless that has been done.
func (cs *channels) subscribe(ctx context.Context, name string) {
	master, err := cs.masterOf(ctx, name)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byName[name]
	cs.broken = cs.broken || err != nil
	if err != nil || c == nil {
		return
	}
	if c.session != nil && c.session.master == master {
		return
	}

	if c.session != nil {
		c.session.request(name, false)
	}
	if cs.sessions[master] == nil {
		cs.sessions[master] = startSession(cs.servers, master, cs)
	}
	c.session = cs.sessions[master]
	c.confirmed = false
	c.session.request(name, true)
}

func (cs *channels) names() []string {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Keys(cs.byName))
}

// repair restores the subscriptions that have ended.
func (cs *channels) repair(ctx context.Context) {
	cs.mu.Lock()
	broken := cs.broken
	cs.broken = false
	cs.mu.Unlock()
	if broken {
		cs.reload()
		cs.subscribeAll(ctx)
	}
}

// subscribeAll calls subscribe for every channel. That also moves the subscriptions on a master
// that was replaced and does not know it.
func (cs *channels) subscribeAll(ctx context.Context) {
	for _, name := range cs.names() {
		cs.subscribe(ctx, name)
	}
}

// keepLogs keeps the followed topics from expiring, which would cause a needless gap.
func (cs *channels) keepLogs(ctx context.Context) {
	for names := range slices.Chunk(cs.names(), 1000) {
		pipe := cs.Client.Pipeline()
		for _, name := range names {
			pipe.PExpire(ctx, name, cs.TTL)
		}
		_, _ = pipe.Exec(ctx) // There are more tries before they expire.
	}
}

// onMessage passes a message to the channel's followers. One that is not an entry announces a loss.
func (cs *channels) onMessage(s *session, name, payload string) {
	var followers []*follower
	cs.mu.Lock()
	if c := cs.byName[name]; c != nil && c.session == s {
		followers = c.followers
	}
	cs.mu.Unlock()

	e, isEntry := parseEntry(payload)
	for _, f := range followers {
		if !isEntry {
			f.onLoss()
			continue
		}
		f.mu.Lock()
		f.fn(e)
		f.mu.Unlock()
	}
}

// onSubscription handles the beginning or end of a subscription. Redis ends it when its slot moves.
func (cs *channels) onSubscription(s *session, name string, begun bool) {
	var followers []*follower
	cs.mu.Lock()
	switch c := cs.byName[name]; {
	case c == nil || c.session != s: // The subscription is no longer wanted here.
		if begun {
			s.request(name, false)
		}
	case !begun:
		if c.confirmed { // Otherwise this ends an earlier subscription.
			c.session = nil
			cs.broken = true
		}
	case c.ready != nil: // the first confirmation
		close(c.ready)
		c.confirmed = true
		c.ready = nil
	default: // The subscription has been restored, and may have missed messages.
		c.confirmed = true
		followers = c.followers
	}
	cs.mu.Unlock()

	for _, f := range followers {
		f.onLoss()
	}
}

// onFailure handles the end of a session, or a refusal, which does not name its channel.
func (cs *channels) onFailure(s *session, ended bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if ended {
		delete(cs.sessions, s.master)
	}
	for _, c := range cs.byName {
		if c.session == s && (ended || !c.confirmed) {
			c.session = nil
			cs.broken = true
		}
	}
}

func (cs *channels) onFull() { cs.full.Store(true) }
