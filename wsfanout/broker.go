package wsfanout

import (
	"context"
	"errors"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/relay"
)

// Broker keeps the topics in place of the hubs: one log for each, which all hubs append to and follow. All methods may be called concurrently; they
// return soon after ctx has ended. wsfanouttest.RunBroker is the conformance suite, package natsbroker an implementation.
type Broker interface {
	// Follow calls fn with each new entry of the topic's log, in order and one at a time, and with what Send sends. Entries may be left out; doubt is
	// called then, after the last of them, or when it cannot be excluded. stop does not wait for calls under way.
	Follow(ctx context.Context, topic string, fn func(Entry), doubt func()) (stop func(), err error)
	// Read returns the entries with a higher number than after, oldest first. It includes all that was appended before the call.
	Read(ctx context.Context, topic string, after uint64) (Log, error)
	// Last is Read with the newest entry only.
	Last(ctx context.Context, topic string) (Log, error)
	// Append adds an entry behind the one with the number after, or as the first when after is 0, and returns it when it is safe. ErrMoved: another one is
	// the last, or store is not Log.ID any more. When the log got an entry with the same id within the last five minutes, nothing is added: that one is returned (without Data
	// if it has been forgotten), and again is true.
	Append(ctx context.Context, store, topic, id string, after uint64, data []byte) (e Entry, again bool, err error)
	// Send passes data on to those who follow the topic now, as an entry without number. It may be lost.
	Send(ctx context.Context, topic string, data []byte) error
	// Copies is on how many servers an entry is when Append returns.
	Copies() int
	// MaxData is how many bytes an entry may have.
	MaxData() int
}

// Entry is one of a topic's log in a Broker.
type Entry struct {
	Number uint64 // above 0, and higher than that of any entry before, of whichever topic
	Data   []byte // not to be changed
}

// Log is what a Broker tells of a topic, as of one moment. Brokers forget the oldest entries, of whichever topic, first; besides they may forget all but
// the newest of one topic.
type Log struct {
	ID      string // of the broker's store: 1 to 64 bytes of UTF-8, another one when it has been made anew
	Oldest  uint64 // number of the oldest entry that it has, of whichever topic, or of the next one when it has none
	Newest  uint64 // number of the newest entry that it ever had, of whichever topic; 0: none
	Entries []Entry
}

const (
	brokerTimeout = 5 * time.Second
	brokerAtOnce  = 64      // reads
	brokerHeader  = 1 << 10 // bytes of an entry beside the message
)

// brokered is a hub's side of Config.Broker. hub.mu guards it.
type brokered struct {
	node  *relay.Node       // nil without a broker
	stops map[string]func() // of Broker.Follow
	reads chan struct{}     // slots
}

// asksLocked carries what the node asks of the broker.
func (h *Hub) asksLocked() {
	if h.broker.node == nil {
		return
	}
	for _, a := range h.broker.node.Asks() {
		if a.Kind == relay.Close {
			if stop := h.broker.stops[a.Topic]; stop != nil {
				delete(h.broker.stops, a.Topic)
				h.spawnLocked(func(context.Context) { stop() })
			}
			continue
		}
		h.spawnLocked(func(ctx context.Context) { h.askBroker(ctx, a) })
	}
}

func (h *Hub) askBroker(ctx context.Context, a relay.Ask) {
	if a.Kind == relay.Read {
		select {
		case h.broker.reads <- struct{}{}:
			defer func() { <-h.broker.reads }()
		case <-ctx.Done():
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	var r relay.Result
	b := h.cfg.Broker
	switch a.Kind {
	case relay.Open:
		var stop func()
		stop, r.Err = b.Follow(ctx, a.Topic, func(e Entry) {
			h.input(func() { h.broker.node.Entry(h.now(), a.Topic, relay.Entry(e)) })
			h.delivery.holdPeer()
		}, func() { h.input(func() { h.broker.node.Doubt(h.now(), a.Topic) }) })
		if r.Err == nil {
			h.mu.Lock()
			h.broker.stops[a.Topic] = stop
			h.mu.Unlock()
		}
	case relay.Read:
		r.Log, r.Err = relayLog(b.Read(ctx, a.Topic, a.After))
	case relay.Tail:
		r.Log, r.Err = relayLog(b.Last(ctx, a.Topic))
	case relay.Append:
		var e Entry
		e, r.Again, r.Err = b.Append(ctx, a.Log, a.Topic, a.ID, a.After, a.Data)
		r.Entry = relay.Entry(e)
		if errors.Is(r.Err, ErrMoved) {
			r.Err = relay.ErrMoved
		}
	case relay.Send:
		if err := b.Send(ctx, a.Topic, a.Data); err != nil {
			h.log.Debug("ephemeral message not sent", "topic", a.Topic, "error", err)
		}
		return
	}
	if r.Err != nil && !errors.Is(r.Err, relay.ErrMoved) && ctx.Err() != context.Canceled {
		h.log.Warn("broker failed; it is asked again", "topic", a.Topic, "error", r.Err)
	}
	h.input(func() { h.broker.node.Answer(h.now(), a.Number, &r) })
}

func relayLog(l Log, err error) (relay.Log, error) {
	r := relay.Log{ID: l.ID, Oldest: l.Oldest, Newest: l.Newest, Entries: make([]relay.Entry, len(l.Entries))}
	for i, e := range l.Entries {
		r.Entries[i] = relay.Entry(e)
	}
	return r, err
}

// leaveBroker ends what the broker still delivers.
func (h *Hub) leaveBroker() {
	h.mu.Lock()
	stops := h.broker.stops
	h.broker.stops = map[string]func(){}
	h.mu.Unlock()
	for _, stop := range stops {
		stop()
	}
}
