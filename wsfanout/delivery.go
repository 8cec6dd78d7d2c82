package wsfanout

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/sock"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// upstream is what delivery needs from the rest of the node. Its methods may be called with exec
// held. They may enqueue steps but do not run them.
type upstream interface {
	attach(id, replaces home.ClientID, topic string, from cursor.Cursor)
	detach(id home.ClientID, topic string)
	at(topic string) (cursor.Position, bool)
	since(topic string, at cursor.Position, buf []*wire.Record) ([]*wire.Record, bool)
	leaderOf(topic string) cursor.Term
	sendPresence(to string, m presence.Message)
	spawn(fn func(context.Context)) bool
	cork(on bool)
}

// delivery writes the records of the topic protocol to this node's sockets. Its methods that end
// in Locked require exec.
type delivery struct {
	up    upstream
	cfg   *Config
	log   *slog.Logger
	count *counters
	done  <-chan struct{} // closed when the node has stopped

	running context.Context // of Run, set before the first connection
	calls   calls
	streams streams

	stepsMu sync.Mutex
	steps   []step // not run yet, in order

	exec      sync.Mutex
	conns     map[*Conn]struct{}
	byID      map[string]*Conn
	starting  map[*sub]chan struct{} // closed when the subscription is in place
	users     map[string]map[*Conn]struct{}
	rooms     map[string]*room
	attached  map[home.ClientID]*sub
	nextID    home.ClientID
	large     []*room // rooms with queued events
	prepared  preparedFrames
	fillGap   fillFunc
	filling   int // gaps that wait for OnGap
	scratch   []*wire.Record
	text      []byte      // scratch space for a frame
	frames    []*prepared // scratch space for a cast
	spare     []step      // the other buffer of steps
	presence  *presence.Tracker
	queries   map[uint64]chan presence.Users
	lastQuery uint64

	drained   drainedConns
	wakeLarge chan struct{}
	fills     chan struct{} // limits concurrent OnGap calls
	backlog   atomic.Int64  // events in the queues of large rooms
	full      sync.Map      // topic → chan struct{}, closed when its queue is short again
}

// A step is an event of the protocol or a function. Steps run in order with exec held.
type step struct {
	event home.Event
	fn    func()
}

func newDelivery(up upstream, cfg *Config, count *counters, done <-chan struct{}) *delivery {
	return &delivery{
		up: up, cfg: cfg, log: cfg.Logger, count: count, done: done, fillGap: cfg.gapFiller(),
		conns:     map[*Conn]struct{}{},
		byID:      map[string]*Conn{},
		starting:  map[*sub]chan struct{}{},
		users:     map[string]map[*Conn]struct{}{},
		rooms:     map[string]*room{},
		attached:  map[home.ClientID]*sub{},
		scratch:   make([]*wire.Record, 0, sock.MaxFrames),
		presence:  presence.New(cfg.MaxPresence, up.leaderOf),
		queries:   map[uint64]chan presence.Users{},
		wakeLarge: make(chan struct{}, 1),
		fills:     make(chan struct{}, fillsAtOnce),
	}
}

// enqueue adds a step. The caller must call flush after releasing its locks.
func (d *delivery) enqueue(s step) {
	d.stepsMu.Lock()
	defer d.stepsMu.Unlock()
	d.steps = append(d.steps, s)
}

func (d *delivery) queued() int {
	d.stepsMu.Lock()
	defer d.stepsMu.Unlock()
	return len(d.steps)
}

// do runs fn as a step. It may return before fn has run.
func (d *delivery) do(fn func()) {
	d.enqueue(step{fn: fn})
	d.flush()
}

// with runs fn with exec held, after all earlier steps.
func (d *delivery) with(fn func()) {
	d.exec.Lock()
	d.drainLocked()
	fn()
	d.exec.Unlock()
	d.flush()
}

// flush runs the queued steps, unless another goroutine holds exec and will do so. If the queue is
// long, flush waits instead, which slows publishers and peers down to the speed of delivery.
func (d *delivery) flush() {
	for {
		switch n := d.queued(); {
		case n == 0:
			return
		case n > outboxFull:
			d.exec.Lock()
		case !d.exec.TryLock():
			return
		}
		d.drainLocked()
		d.exec.Unlock()
	}
}

// drainLocked runs the queued steps. Events of large topics only move to the topic's queue.
func (d *delivery) drainLocked() {
	for {
		d.stepsMu.Lock()
		steps := d.steps
		if len(steps) == 0 {
			d.stepsMu.Unlock()
			return
		}
		d.steps, d.spare = d.spare, nil
		d.stepsMu.Unlock()
		for _, s := range steps {
			switch e := s.event.(type) {
			case nil:
				s.fn()
			case *home.Answer:
				d.eventLocked(e.Topic, cast{answer: e})
			case *home.Deliver:
				d.eventLocked(e.Topic, cast{deliver: e})
			}
		}
		if clear(steps); cap(steps) <= 16*outboxFull {
			d.spare = steps[:0]
		}
	}
}
