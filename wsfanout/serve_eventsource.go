package wsfanout

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

const (
	// maxEventSourceTopics limits the topics of a stream, so that the event ID has room for them.
	maxEventSourceTopics = 16
	// unclaimedAge is how long a cursor from the request waits for the server to subscribe its topic.
	unclaimedAge = time.Minute
)

// eventSourceState runs the client's half of the protocol on behalf of a plain EventSource, which
// can neither send frames nor keep cursors. The cursors travel in the event ID, which the browser
// sends back when it reconnects.
type eventSourceState struct {
	sock   *sock.Socket
	topics map[string]*follow.Topic
	named  []string // the topics of the URL; the server has subscribed the others
	ref    uint64

	// unclaimed holds the request's cursors of other topics. OnConnect may still subscribe them.
	unclaimed cursor.EventID
	opened    time.Time
}

// beginEventSource reads the topics and cursors of a request, or refuses it and returns nil.
func (ch *connHandler) beginEventSource(w http.ResponseWriter, r *http.Request, q url.Values) *eventSourceState {
	ch.kind = eventSource
	if ch.hub.cfg.Authenticate == nil && ch.token == nil {
		ch.logRefusal(refusedNoToken)
		http.Error(w, refusedNoToken.cause, http.StatusUnauthorized)
		return nil
	}

	e := &eventSourceState{
		topics: map[string]*follow.Topic{},
		named:  slices.Compact(slices.Sorted(slices.Values(q["topic"]))),
		opened: time.Now(),
	}

	header := r.Header.Get("Last-Event-ID")
	var err error
	e.unclaimed, err = cursor.ParseEventID(cmp.Or(header, q.Get("resume")))
	if err != nil || len(e.named) > maxEventSourceTopics {
		ch.logRefusal(refusedEventSource)
		http.Error(w, refusedEventSource.cause+": "+refusedEventSource.remedy, http.StatusBadRequest)
		return nil
	}

	for _, name := range e.named {
		e.claim(name)
	}
	if header != "" { // The same stream continues, with what the server had added to it.
		for _, t := range slices.Clone(e.unclaimed.Topics) {
			if t.ByServer && e.topics[t.Name] == nil {
				e.claim(t.Name)
			}
		}
	}
	return e
}

// claim adds a topic to the stream, at the cursor that the request had for it.
func (e *eventSourceState) claim(name string) *follow.Topic {
	cur, ok := e.unclaimed.Take(name)
	if !ok && e.unclaimed.Partial {
		cur.Pos = unknownPosition // The client may have missed messages, so it gets a gap.
	}
	e.topics[name] = follow.From(cur)
	return e.topics[name]
}

// retryField returns the field that makes the browser wait between one and two times d before it
// reconnects.
func retryField(d time.Duration) []byte {
	return fmt.Appendf(nil, "retry: %d\n\n", (d + rand.N(d)).Milliseconds())
}

// retryEventSource stands in for a 503, after which an EventSource would give up.
func retryEventSource(w http.ResponseWriter, why refusal) {
	startStream(w)
	closed := frame.Marshal(frame.Stream{Type: frame.Close, Code: closeTryLater, Reason: why.cause})
	_, _ = w.Write(appendEvent(retryField(minRetryAfter*time.Second), closed))
}

// subscribe sends a subscribe frame for the topics that match.
func (e *eventSourceState) subscribe(match func(name string) bool) {
	e.ref++
	f := frame.Client{Type: frame.Subscribe, Ref: e.ref, Topics: map[string]string{}}
	for name, t := range e.topics {
		if match(name) {
			f.Topics[name] = t.Request(e.ref)
		}
	}

	if e.sock.Put(frame.Marshal(f)) != nil {
		e.sock.Close(closeTryLater, "cannot subscribe now")
	}
}

// appendFrame appends the event for a frame, if the cursor rules deliver it, with the new event ID.
func (e *eventSourceState) appendFrame(b, payload []byte) []byte {
	f, _, err := frame.Decode(payload)
	if err != nil {
		e.sock.Close(closeInternal, "internal error")
		return b
	}

	if !e.opened.IsZero() && time.Since(e.opened) > unclaimedAge {
		e.unclaimed = cursor.EventID{}
		e.opened = time.Time{}
	}

	t := e.topics[f.Topic]
	switch f.Type {
	case frame.Hello:
		e.subscribe(func(string) bool { return true })
	case frame.Denied:
		if t != nil && t.Ref != f.Ref {
			return b
		}
		if f.Code == frame.Failed {
			e.sock.Close(closeTryLater, "cannot be authorized now") // the browser retries
			return b
		}

		delete(e.topics, f.Topic)
		b = e.appendID(b)
	case frame.Subscribed, frame.Message, frame.Skip, frame.Gap, frame.Fill, frame.Ephemeral:
		if t == nil && f.Type == frame.Subscribed && f.Ref == 0 {
			t = e.claim(f.Topic)
			if cur := t.Cursor(); !cur.IsZero() {
				e.subscribe(func(name string) bool { return name == f.Topic })
			}
		} else if t == nil {
			return b
		}

		switch verdict, _ := t.Take(&f); verdict {
		case follow.Hole:
			e.subscribe(func(name string) bool { return name == f.Topic })
			return b
		case follow.Ignore:
			return b
		case follow.Skip, follow.Duplicate:
			return append(e.appendID(b), '\n')
		}
		b = e.appendID(b)
	}
	return appendEvent(b, payload)
}

// appendID appends the field with the event ID, which holds the cursors of all topics.
func (e *eventSourceState) appendID(b []byte) []byte {
	id := cursor.EventID{Partial: e.unclaimed.Partial}
	for _, name := range slices.Sorted(maps.Keys(e.topics)) {
		if cur := e.topics[name].Cursor(); !cur.IsZero() {
			id.Topics = append(id.Topics,
				cursor.EventTopic{Name: name, Cursor: cur, ByServer: !slices.Contains(e.named, name)})
		}
	}

	// Keep some unclaimed cursors too, because the server may still subscribe their topics.
	for _, t := range e.unclaimed.Topics[:min(len(e.unclaimed.Topics), maxEventSourceTopics)] {
		t.ByServer = false
		id.Topics = append(id.Topics, t)
	}
	return fmt.Appendf(b, "id: %s\n", id)
}
