// Package follow applies the cursor rules of docs/protocol.md to the frames of one topic. The Go
// client, plain event streams and in-process subscribers share it.
package follow

import (
	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// Topic is a subscriber's state for one topic. The zero value starts at the current end.
type Topic struct {
	Ref  uint64 // the ref of the pending subscribe request, or 0
	Live bool   // the hub has responded on this connection

	cur       cursor.Cursor
	beforeGap cursor.Cursor // the cursor before the gap that is being filled, while fills > 0
	fills     int           // fill frames that were announced and have not arrived

	// serverStart is the start of a subscription by the server that a pending request overrode.
	serverStart cursor.Cursor
	recent      recent
}

// From returns a Topic that resumes from a cursor.
func From(cur cursor.Cursor) *Topic { return &Topic{cur: cur} }

// Cursor returns the cursor to resume from.
func (t *Topic) Cursor() cursor.Cursor {
	if t.fills > 0 {
		return t.beforeGap
	}
	return t.cur
}

// Request records that a subscribe request with ref is about to be sent, and returns its cursor.
func (t *Topic) Request(ref uint64) string {
	t.cur = t.Cursor()
	t.fills = 0
	if t.cur.IsZero() {
		t.cur = t.serverStart
	}
	t.Ref = ref
	t.Live = false
	return t.cur.String()
}

// Expects reports whether a subscribed frame with this ref starts the topic. A subscription by the
// server does not if the subscriber has a position, because it resumes with a request of its own.
func (t *Topic) Expects(ref uint64) bool {
	if ref != 0 {
		return ref == t.Ref
	}
	return t.Ref == 0 && !t.Live && t.cur.IsZero()
}

// A Verdict is the action to take for a frame.
type Verdict uint8

const (
	Deliver   Verdict = iota
	Skip              // it only moved the position
	Duplicate         // it was delivered before
	Ignore            // the topic is waiting for the response to a request
	Hole              // it does not follow the position; subscribe again
)

// start decides whether a subscribed frame starts the topic. A subscriber without a position that
// has to ignore the server's subscription keeps its start, so that it misses nothing after it.
func (t *Topic) start(f *frame.Server, at cursor.Position) Verdict {
	unplaced := f.Kind == frame.Fresh && t.cur.IsZero()
	switch {
	case !t.Expects(f.Ref):
		if unplaced && f.Ref == 0 && t.serverStart.IsZero() {
			t.serverStart = cursor.Cursor{Pos: at, Last: f.Start}
		}
		return Ignore
	case t.serverStart.IsZero():
		return Deliver
	case f.Kind == frame.Resumed:
		f.Kind = frame.Fresh // the subscriber itself gave no cursor
	}

	t.cur = t.serverStart
	t.serverStart = cursor.Cursor{}
	return Deliver
}

// Take applies a subscribed, message, skip, gap, fill or ephemeral frame.
func (t *Topic) Take(f *frame.Server) (Verdict, error) {
	at, err := f.Position()
	if err != nil {
		return Ignore, err
	}

	if f.Type == frame.Subscribed {
		if verdict := t.start(f, at); verdict != Deliver {
			return verdict, nil
		}
	} else if !t.Live {
		return Ignore, nil
	}

	// Until all fills have arrived, a resume must start before the gap.
	if f.Fills > 0 {
		t.beforeGap = t.Cursor().Clone()
		t.fills = f.Fills
	}

	// Move the cursor.
	fresh := true
	switch {
	case f.Type == frame.Subscribed:
		t.Ref = 0
		t.Live = true
		t.cur.Start(at)
		if f.Start != "" {
			t.cur.Last = f.Start
		}
		if f.Kind != frame.Fresh && f.Kind != frame.Resumed {
			t.recent.gap(f.Reason)
		}
	case f.Type == frame.Message, f.Type == frame.Skip, f.Type == frame.Gap && f.N == 1:
		// One skip frame can stand for a run of N records.
		if f.Type == frame.Skip && f.N > 1 && t.cur.Pos.Offset+uint64(f.N) == at.Offset {
			t.cur.Pos.Offset = at.Offset - 1
		}
		if fresh, err = t.cur.Take(at, f.Type != frame.Message, f.ID); err != nil {
			return Hole, nil
		}
	case f.Type == frame.Gap:
		t.cur.Start(at)
	case f.Type == frame.Fill:
		t.fills = max(0, t.fills-1)
		if f.ID != "" {
			t.cur.Last = f.ID
			t.beforeGap.Last = f.ID
		}
	}

	// Decide whether the subscriber sees the frame.
	switch f.Type {
	case frame.Skip:
		return Skip, nil
	case frame.Gap:
		t.recent.gap(f.Reason)
	case frame.Message, frame.Fill:
		fresh = fresh && !t.recent.repeats(f)
	}
	if !fresh {
		return Duplicate, nil
	}
	return Deliver, nil
}
