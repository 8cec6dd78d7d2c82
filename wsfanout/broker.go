package wsfanout

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/relay"
)

// Broker stores the topics in place of the hubs. It keeps one log per topic, which all hubs append
// to and follow. Its methods may be called concurrently and must return soon after ctx has ended.
// Package natsbroker is an implementation, and wsfanouttest.RunBroker is the conformance suite.
type Broker interface {
	// Follow calls fn with each new entry of the topic's log, in order and one at a time, and with
	// the data passed to Send. It may omit entries, but must then call doubt after the last omitted
	// one; it also calls doubt when it cannot rule out an omission. The stop function does not wait
	// for running calls.
	Follow(ctx context.Context, topic string, fn func(Entry), doubt func()) (stop func(), err error)
	// Read returns the entries with a number above after, oldest first. The result includes every
	// entry that was appended before the call.
	Read(ctx context.Context, topic string, after uint64) (Log, error)
	// Last is like Read but returns only the newest entry.
	Last(ctx context.Context, topic string) (Log, error)
	// Append adds an entry if the topic's last entry has the number after (0 for an empty log) and
	// store equals Log.ID, and returns once the entry is stored. Otherwise it returns ErrMoved.
	// If an entry with the same id was appended to the topic in the last five minutes, Append adds
	// nothing and returns that entry, without Data if it has been discarded, and again is true.
	Append(ctx context.Context, store, topic, id string, after uint64, data []byte) (e Entry, again bool, err error)
	// Send passes data to the topic's current followers as an entry with number 0. It may be lost.
	Send(ctx context.Context, topic string, data []byte) error
	// Copies returns the number of servers that hold an entry when Append returns.
	Copies() int
	// MaxData returns the maximum size of an entry in bytes.
	MaxData() int
}

// BatchAppender is an optional interface of a Broker that can append several entries in one round
// trip. Without it, a topic accepts one message per round trip.
type BatchAppender interface {
	// AppendBatch atomically appends the first n entries of data under the same conditions as
	// Append, and returns the number of the last one. ids[i] is the ID of data[i]. The broker
	// chooses n, but must stop before a duplicate ID. If n is 0, the hub appends the first entry
	// with Append.
	AppendBatch(ctx context.Context, store, topic string, ids []string, after uint64, data [][]byte) (n int, last uint64, err error)
}

// Entry is an entry of a topic's log in a Broker.
type Entry struct {
	Number uint64 // positive, and higher than that of every earlier entry of any topic
	Data   []byte // must not be modified
}

// Log is a snapshot of a topic in a Broker. A broker discards the oldest entries of the whole store
// first. It may also discard any entries of a topic except the newest.
type Log struct {
	// ID identifies the store in 1 to 64 bytes of UTF-8. It must change when the store is recreated
	// or has lost its newest entries, and followers must then be told to doubt.
	ID      string
	Oldest  uint64 // number of the store's oldest entry, or of the next one if the store is empty
	Newest  uint64 // highest number that the store has assigned, or 0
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
	stops map[string]func() // of Broker.Follow, by topic; "" for the turns; nil after leaveBroker
	reads chan struct{}     // slots
}

func newBrokered(id string, b Broker, maxMemory int64) brokered {
	withheld := func(data []byte) bool {
		e, err := decodeEnvelope(data)
		return err != nil || len(e.exceptUsers) > 0 || len(e.exceptConns) > 0 || e.conflate != ""
	}
	budget := int(min(maxMemory, math.MaxInt))
	return brokered{
		node:  relay.New(relay.Config{ID: id, Copies: b.Copies(), NodeBytes: budget, Withheld: withheld}),
		stops: map[string]func(){},
		reads: make(chan struct{}, brokerAtOnce),
	}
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
	if a.Kind == relay.Pause {
		time.Sleep(a.Delay)
		h.input(func() { h.broker.node.Resume(h.now(), a.Number) })
		return
	}
	if a.Kind == relay.Read || a.Kind == relay.Tail && !a.Urgent {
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
		r.Err = h.follow(ctx, a.Topic, a.Topic, func(e Entry) {
			h.input(func() { h.broker.node.Entry(h.now(), a.Topic, relay.Entry(e)) })
			h.delivery.holdPeer()
		}, func() { h.input(func() { h.broker.node.Doubt(h.now(), a.Topic) }) })
	case relay.Listen:
		r.Err = h.follow(ctx, "", a.Topic, func(e Entry) {
			h.input(func() { h.broker.node.Turn(h.now(), e.Data) })
		}, func() {})
	case relay.Read:
		r.Log, r.Err = relayLog(b.Read(ctx, a.Topic, a.After))
	case relay.Tail:
		r.Log, r.Err = relayLog(b.Last(ctx, a.Topic))
	case relay.Append:
		if r = appendBatch(ctx, b, &a); errors.Is(r.Err, ErrMoved) {
			r.Err = relay.ErrMoved
		}
	case relay.Send:
		if err := b.Send(ctx, a.Topic, a.Data); err != nil {
			h.log.Debug("ephemeral message not sent", "topic", a.Topic, "error", err)
		}
		return
	}
	if r.Err != nil && !errors.Is(r.Err, relay.ErrMoved) && ctx.Err() != context.Canceled {
		h.log.Warn("broker request failed; retrying", "topic", a.Topic, "error", r.Err)
	}
	h.input(func() { h.broker.node.Answer(h.now(), a.Number, &r) })
}

// follow calls Broker.Follow and keeps its stop function under key.
func (h *Hub) follow(ctx context.Context, key, topic string, fn func(Entry), doubt func()) error {
	stop, err := h.cfg.Broker.Follow(ctx, topic, fn, doubt)
	if err != nil {
		return err
	}
	h.mu.Lock()
	left := h.broker.stops == nil
	if !left {
		h.broker.stops[key] = stop
	}
	h.mu.Unlock()
	if left {
		stop()
	}
	return nil
}

// appendBatch appends as many of the entries as the broker takes at once.
func appendBatch(ctx context.Context, b Broker, a *relay.Ask) relay.Result {
	ids, data := a.Batch.IDs, a.Batch.Data
	if batcher, ok := b.(BatchAppender); ok && len(ids) > 1 {
		n, last, err := batcher.AppendBatch(ctx, a.Log, a.Topic, ids, a.After, data)
		if n > 0 || err != nil {
			return relay.Result{Count: n, Entry: relay.Entry{Number: last}, Err: err}
		}
	}
	e, again, err := b.Append(ctx, a.Log, a.Topic, ids[0], a.After, data[0])
	return relay.Result{Count: 1, Entry: relay.Entry(e), Again: again, Err: err}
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
	h.broker.stops = nil
	h.mu.Unlock()
	for _, stop := range stops {
		stop()
	}
}
