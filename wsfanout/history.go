package wsfanout

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/delivery"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/relay"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// HistoryOptions selects messages for History. The zero value selects all that are retained.
type HistoryOptions struct {
	// After is the position of the last message that the caller has, from Publish, Position or an
	// earlier page. The zero Position starts at the oldest retained message.
	After Position
	// Before, unless it is zero, leaves out the message at that position and all newer ones. To page
	// backwards, set Newest and Limit, and give the position of the oldest message so far.
	Before Position
	// Limit is the largest number of messages to return; 0 means all.
	Limit int
	// Newest makes Limit keep the newest of the selected messages instead of the oldest.
	Newest bool
}

// A HistoryPage is the result of History.
type HistoryPage struct {
	Messages []Message // oldest first
	Next     Position  // the After for reading on; the topic's position unless More or Before is set
	More     bool      // Limit left out newer messages
	// Gap reports that messages after After are missing, because they have expired or were lost
	// with both of their copies. Expiry is not reported for the zero After. If Before is in a part
	// of the topic that was lost, Gap is set and the page is empty.
	Gap bool
}

// Position returns the current position of a topic: that of its last message, or the one before the
// first. It reflects every publish that was acknowledged on any node before the call. Copies is
// not set.
func (h *Hub) Position(ctx context.Context, topic string) (Position, error) {
	r := historyReader{proto: &h.proto, topic: topic}
	defer r.close()
	at, err := r.position(ctx)
	if err != nil {
		return Position{}, fmt.Errorf("wsfanout: position: %w", err)
	}
	return Position{Epoch: at.Epoch.String(), Offset: at.Offset}, nil
}

// History returns retained messages of a topic, from any node. opts may be nil. The result is as
// current as that of Position. TopicOptions and Config.MaxMemory decide what is retained;
// ephemeral messages never are. With a Broker, its retention decides, and a call returns at most
// 1 MiB or half of the free memory, whichever is more. A call usually transfers little more than it
// returns, but brokers other than redisbroker and natsbroker may have to read the whole log.
//
// History does not call Authorize or FillGap, and ignores ExceptUsers and ExceptConns. While the
// topic has no leader, it waits until ctx ends.
func (h *Hub) History(ctx context.Context, topic string, opts *HistoryOptions) (HistoryPage, error) {
	var o HistoryOptions
	if opts != nil {
		o = *opts
	}

	page, _, err := h.readHistory(ctx, topic, o)

	// The caller owns the result, so it must not share memory with the retained records.
	for i := range page.Messages {
		m := &page.Messages[i]
		m.ID = strings.Clone(m.ID)
		m.Data = bytes.Clone(m.Data)
	}
	return page, err
}

// readHistory is History, and also returns the envelope of each message. The messages share memory
// with the retained records.
func (h *Hub) readHistory(ctx context.Context, topic string, o HistoryOptions) (HistoryPage, []delivery.Envelope, error) {
	r := historyReader{proto: &h.proto, topic: topic}
	defer r.close()
	page, envelopes, err := r.history(ctx, o)
	if err != nil {
		return HistoryPage{}, nil, fmt.Errorf("wsfanout: history: %w", err)
	}
	return page, envelopes, nil
}

// readerBit marks the ClientIDs of historyReaders, whose answers bypass delivery.
const readerBit = 1 << 63

// historyReaders holds the requests of History and Position that wait for the engine's answer. It
// needs no lock.
type historyReaders struct {
	lastID  atomic.Uint64
	answers sync.Map // home.ClientID → chan *home.Answer
}

// A historyReader reads a topic by subscribing to it. The engine's answer to a subscription holds
// the start position and the retained records after it; later records are ignored.
type historyReader struct {
	proto   *protocol
	topic   string
	clients []home.ClientID
}

// unknownPosition is in no log, so only the topic's leader can respond to a subscription from it.
var unknownPosition = relay.Oldest

// attach subscribes from a cursor and waits for the answer. The subscription lasts until close.
// The answer may hold records outside the window.
func (r *historyReader) attach(ctx context.Context, from cursor.Cursor, w wire.Window) (*home.Answer, error) {
	return r.await(ctx, r.request(from, w, func(id home.ClientID) { r.proto.mesh.AttachWindow(r.proto.now(), id, r.topic, from, w) }))
}

// requestCurrent subscribes for an answer that the leader gives after the call has begun.
func (r *historyReader) requestCurrent(from cursor.Cursor, w wire.Window) <-chan *home.Answer {
	return r.request(from, w, func(id home.ClientID) { r.proto.mesh.AttachCurrent(r.proto.now(), id, r.topic, from, w) })
}

// request subscribes by calling inMesh, unless the hub has a Broker.
func (r *historyReader) request(from cursor.Cursor, w wire.Window, inMesh func(home.ClientID)) <-chan *home.Answer {
	pr := r.proto
	answer := make(chan *home.Answer, 1)
	id := home.ClientID(readerBit | pr.readers.lastID.Add(1))
	pr.readers.answers.Store(id, answer)
	r.clients = append(r.clients, id)

	pr.input(func() {
		if bd, ok := pr.node.(*brokerDriver); ok {
			bd.AttachWindow(pr.now(), id, r.topic, from, w)
		} else {
			inMesh(id)
		}
	})
	return answer
}

func (r *historyReader) await(ctx context.Context, answer <-chan *home.Answer) (*home.Answer, error) {
	select {
	case a := <-answer:
		return a, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-r.proto.life.Done():
		return nil, ErrClosed
	}
}

// close ends the reader's subscriptions.
func (r *historyReader) close() {
	for _, id := range r.clients {
		r.proto.input(func() { r.proto.node.Detach(r.proto.now(), id, r.topic) })
		r.proto.readers.answers.Delete(id)
	}
}

// join subscribes at the end of the topic. Without that, the next request could fetch the whole log.
func (r *historyReader) join(ctx context.Context) (*home.Answer, error) {
	if err := r.proto.cfg.checkTopic(r.topic); err != nil {
		return nil, err
	}
	if err := r.proto.requireReady(ctx); err != nil {
		return nil, err
	}
	return r.attach(ctx, cursor.Cursor{}, wire.Window{})
}

// position brings this node's subscription to the topic up to date with the leader and returns the
// position of the last record.
func (r *historyReader) position(ctx context.Context) (cursor.Position, error) {
	a, err := r.join(ctx)
	if err != nil {
		return cursor.Position{}, err
	}

	// The first answer may come from this node's ring. The leader gives the second, and starts it
	// at the last record of the epoch that the cursor claims to have seen.
	seen := []cursor.Position{{Epoch: a.Start.Epoch, Offset: math.MaxUint64}}
	if a, err = r.await(ctx, r.requestCurrent(cursor.Cursor{Pos: unknownPosition, Seen: seen}, wire.Window{})); err != nil {
		return cursor.Position{}, err
	}

	if n := len(a.Records); n > 0 {
		return a.Records[n-1].Position, nil
	}
	return a.Start, nil
}

// parseBound converts the named field of HistoryOptions.
func parseBound(field string, p Position) (cursor.Position, error) {
	epoch, err := cursor.ParseTerm(cursor.EpochAt(p.Epoch, p.Offset))
	if err != nil || (epoch.IsZero() && p.Offset != 0) {
		return cursor.Position{}, fmt.Errorf("the epoch %.128q of %s is not valid: give a Position that a hub has returned", p.Epoch, field)
	}
	return cursor.Position{Epoch: epoch, Offset: p.Offset}, nil
}

// history returns the page that o selects, and the envelope of each of its messages.
func (r *historyReader) history(ctx context.Context, o HistoryOptions) (page HistoryPage, envelopes []delivery.Envelope, err error) {
	if o.Limit < 0 {
		return page, nil, fmt.Errorf("the Limit is %d: give a positive number, or 0 for all messages", o.Limit)
	}
	from, err := parseBound("After", o.After)
	if err != nil {
		return page, nil, err
	}
	before, err := parseBound("Before", o.Before)
	if err != nil {
		return page, nil, err
	}
	from = cmp.Or(from, unknownPosition)

	w := wire.Window{Limit: min(o.Limit, math.MaxInt32), Newest: o.Newest && o.Limit > 0}
	if r.proto.mesh != nil && from == unknownPosition && before.IsZero() {
		return r.firstPage(ctx, w)
	}

	end, err := r.position(ctx)
	if err != nil {
		return page, nil, err
	}

	if !before.IsZero() {
		// This window is empty: the answer only shows whether the log has the position.
		a, err := r.attach(ctx, cursor.Cursor{Pos: before}, wire.Window{Before: 1})
		if err != nil {
			return page, nil, err
		} else if a.Kind == home.Gapped && a.Reason != home.ReasonRing {
			return HistoryPage{Next: o.After, Gap: true}, nil, nil
		}
		w.Before = max(before.Offset, 1)
	}

	start := from
	limit := uint64(w.Limit)
	wantsEndOfTopic := w.Newest && from == unknownPosition && before.IsZero()
	if r.proto.mesh == nil && wantsEndOfTopic && end.Offset > limit {
		// A broker's log rarely has several epochs, and this node may have cached enough of its end.
		start = cursor.Position{Epoch: end.Epoch, Offset: end.Offset - limit}
	}
	a, err := r.attach(ctx, cursor.Cursor{Pos: start}, w)
	if err != nil {
		return page, nil, err
	}

	page, envelopes = r.pageOf(a, w, end.Offset)
	page.Gap = page.Gap || (a.Kind == home.Gapped && from != unknownPosition)
	return page, envelopes, nil
}

// firstPage is history without After and Before on a hub without a Broker. Only the leader can answer
// for the start of a topic, so the page is current without waiting for the position.
func (r *historyReader) firstPage(ctx context.Context, w wire.Window) (page HistoryPage, envelopes []delivery.Envelope, err error) {
	if _, err := r.join(ctx); err != nil {
		return page, nil, err
	}

	answer := r.requestCurrent(cursor.Cursor{Pos: unknownPosition}, w)
	var end cursor.Position
	if w.Limit > 0 && !w.Newest { // More needs it.
		if end, err = r.position(ctx); err != nil {
			return page, nil, err
		}
	}

	a, err := r.await(ctx, answer)
	if err != nil {
		return page, nil, err
	}
	if len(a.Records) < w.Limit { // The position was read later, so it may be beyond a complete page.
		end = cursor.Position{}
	}
	page, envelopes = r.pageOf(a, w, end.Offset)
	return page, envelopes, nil
}

// pageOf returns the records of an answer that are in a window. The topic is known to reach the
// offset end.
func (r *historyReader) pageOf(a *home.Answer, w wire.Window, end uint64) (page HistoryPage, envelopes []delivery.Envelope) {
	page.Next = Position{Epoch: a.Start.Epoch.String(), Offset: a.Start.Offset}
	first, last := w.Select(a.Records)
	for _, rec := range a.Records[first:last] {
		page.Next = Position{Epoch: rec.Epoch.String(), Offset: rec.Offset}
		e, err := delivery.DecodeEnvelope(rec.Data)
		if rec.Kind != wire.Data || err != nil {
			page.Gap = true
			continue
		}
		envelopes = append(envelopes, e)
		page.Messages = append(page.Messages, Message{ID: rec.ID, Topic: r.topic, Position: page.Next, Data: e.Data})
	}

	// More is set only if Limit, and not Before, has left out newer messages.
	newer := last < len(a.Records) || page.Next.Offset < end
	keepsOldest := w.Limit > 0 && !w.Newest
	reachedBefore := page.Next.Offset+1 == w.Before
	page.More = newer && last > 0 && keepsOldest && !reachedBefore
	return page, envelopes
}
