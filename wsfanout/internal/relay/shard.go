package relay

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// A Shard holds some of a Node's topics. Methods of different shards may run concurrently, because
// they share only the Node's configuration and its atomic fields.
type Shard struct {
	node  *Node
	cfg   *Config
	index int

	now         time.Duration
	topics      map[string]*topic
	ticking     []*topic // topics that wait for a timeout
	nextTrim    time.Duration
	out         home.Output
	requests    []Request
	lastHandle  home.Handle // equals index modulo the number of shards
	byHandle    map[home.Handle]*publish
	peerTickets peerTickets
	stats       home.Stats

	_ [64]byte // keeps neighboring shards off each other's cache lines
}

// maxReused is the largest capacity of an output slice that a shard keeps for its next input.
const maxReused = 1024

// reuse empties a slice. It releases the memory of a long one, which a burst has left.
func reuse[T any](s []T) []T {
	if cap(s) > maxReused {
		return nil
	}
	clear(s)
	return s[:0]
}

// Index returns the shard's number, from 0 to Config.Shards-1.
func (s *Shard) Index() int { return s.index }

// Output returns the acknowledgements and events of the shard's inputs. Its slices are valid until
// Reset; its events may be kept.
func (s *Shard) Output() *home.Output { return &s.out }

// Reset discards the output and reuses its memory.
func (s *Shard) Reset() {
	s.out.Acks = reuse(s.out.Acks)
	s.out.Events = reuse(s.out.Events)
}

// NeedsEviction always reports false, because a topic enforces the budget when it grows.
func (s *Shard) NeedsEviction() bool { return false }

// TakeRequests passes the requests to the broker since its last call to start, which must not call
// the shard.
func (s *Shard) TakeRequests(start func(Request)) {
	for _, req := range s.requests {
		start(req)
	}
	s.requests = reuse(s.requests)
}

func (s *Shard) advanceClock(now time.Duration) { s.now = max(s.now, now) }

// request queues a request to the broker. The callback, which may be nil, gets the response.
func (s *Shard) request(req Request, callback func(*Result)) {
	req.callback = callback
	s.requests = append(s.requests, req)
}

// HandleResponse passes the response to one of the shard's requests. It must be called once for
// each request other than Close and Send.
func (s *Shard) HandleResponse(now time.Duration, req *Request, r *Result) {
	s.advanceClock(now)
	if req.Kind != Pause {
		s.node.health.record(s.now, r.Err)
	}
	req.callback(r)
}

// tick runs the timeouts of the topics that wait for one, and from time to time trims all rings.
func (s *Shard) tick(now time.Duration) {
	s.advanceClock(now)
	s.peerTickets.expire(s.now)

	due := s.ticking
	s.ticking = nil
	for _, t := range due {
		t.tick()
		if t.ticking {
			s.ticking = append(s.ticking, t)
		}
	}

	if s.now < s.nextTrim {
		return
	}
	s.nextTrim = s.now + s.cfg.RingAge/16
	for _, t := range s.topics {
		t.trimOld()
	}
}

// addTo adds the shard's counters and sizes to total.
func (s *Shard) addTo(total *home.Stats) {
	total.Topics += len(s.topics)
	total.Publishing += len(s.byHandle)
	total.Appended += s.stats.Appended
	total.Delivered += s.stats.Delivered
	total.Gaps += s.stats.Gaps
	total.Requests += s.stats.Requests

	for _, t := range s.topics {
		if len(t.clients) > 0 {
			total.Subscribed++
			total.Clients += len(t.clients)
			total.Waiting += len(t.waiting)
		}
	}
}
