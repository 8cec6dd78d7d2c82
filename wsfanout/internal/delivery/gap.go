package delivery

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// ErrUnfilled is wsfanout.ErrUnfilled.
var ErrUnfilled = errors.New("wsfanout: gap cannot be filled")

// A Gap describes the messages that a client has missed; see wsfanout.Gap.
type Gap struct {
	Owner                Owner
	Topic, Reason, After string
	Position             frame.Position
	Since                time.Time
}

// A Message is a message from outside the ring. Its position may be zero.
type Message struct {
	ID       string
	Position frame.Position
	Data     []byte
}

// A FillFunc returns the messages of a gap. It must not panic.
type FillFunc func(context.Context, Gap) ([]Message, error)

// SetFill sets the function that fills gaps.
func (d *Delivery) SetFill(fn FillFunc) {
	d.WithLock(func() {
		d.filler.fn = fn
		d.filler.pages = nil
	})
}

// startPrefix begins a start marker, which holds the time of a subscription. The marker takes the
// place of the last message ID in a cursor until there is a message. No ID begins with NUL.
const startPrefix = "\x00"

func startMarker(t time.Time) string { return startPrefix + strconv.FormatInt(t.UnixMilli(), 10) }

// lastMessageID returns the ID of the subscription's last message, or "".
func (s *Subscriber) lastMessageID() string {
	if strings.HasPrefix(s.lastID, startPrefix) {
		return ""
	}
	return s.lastID
}

// gap describes a gap that begins at the subscription's position.
func (s *Subscriber) gap(reason string) Gap {
	g := Gap{
		Owner:    s.conn.Owner,
		Topic:    s.topic.name,
		Reason:   reason,
		After:    s.lastMessageID(),
		Position: frame.Position{Epoch: s.pos.Epoch.String(), Offset: s.pos.Offset},
	}
	if text, ok := strings.CutPrefix(s.lastID, startPrefix); ok {
		if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
			g.Since = time.UnixMilli(ms)
		}
	}
	return g
}
