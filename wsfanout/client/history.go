package client

import (
	"cmp"
	"context"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// Position is a place in a topic, as in the fields Epoch and Offset of a Message.
type Position struct {
	Epoch  string
	Offset uint64
}

// HistoryOptions selects a page of a topic's retained messages. The zero value selects the newest
// 100. Set at most one of Before and After.
type HistoryOptions struct {
	Limit  int       // the largest number of messages, at most 1,000; default 100. A page has at most 4 MiB.
	Before *Position // selects the newest messages before this position
	After  *Position // selects the oldest messages after it; the zero Position is before all
}

// A HistoryPage is the result of History.
type HistoryPage struct {
	// Messages are the messages, oldest first. Those that were published with an exception for this
	// user or connection are left out, but count for Limit.
	Messages []Message
	More     bool     // there are older messages, or with After, newer ones
	Next     Position // for the next page: pass it as Before, or as After if that was set
	Gap      bool     // messages are missing from the selected range
}

// History returns retained messages of a topic, if the hub's Authorize allows the topic. The client
// need not be subscribed. The options may be nil. Errors are those of Publish; the code of a hub
// that does not serve history is "unknown_type".
func (c *Client) History(ctx context.Context, topic string, opts *HistoryOptions) (HistoryPage, error) {
	if err := checkTopic(topic); err != nil {
		return HistoryPage{}, &Error{Code: frame.BadTopic, Message: err.Error()}
	}

	o := cmp.Or(opts, &HistoryOptions{})
	r := c.call(ctx, frame.Client{
		Type:   frame.History,
		Topic:  topic,
		Limit:  o.Limit,
		Before: (*frame.Position)(o.Before),
		After:  (*frame.Position)(o.After),
	}, nil)

	for i := range r.page.Messages {
		r.page.Messages[i].Topic = topic
	}
	return r.page, r.err
}

// handleItem adds a message to the page of a pending History call.
func (c *Client) handleItem(s *session, f *frame.Server, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call := s.pending[f.Ref]; call != nil && len(call.items) < frame.MaxHistory {
		call.items = append(call.items, Message{ID: f.ID, Epoch: f.Epoch, Offset: f.Offset, Data: data})
	}
}
