package wsfanout

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"
)

// ErrUnfilled is returned by FillGap if it cannot supply every missed message. The client
// is told that the gap is unfilled, as for other errors, but the hub logs no warning.
var ErrUnfilled = errors.New("wsfanout: gap cannot be filled")

// A Gap describes messages that a client has missed and the hubs no longer have. After, Since and
// Position come from the client's cursor, so do not base access decisions on them.
type Gap struct {
	Identity Identity
	ConnID   string
	Topic    string
	Reason   string   // ring_overrun, epoch_changed, fork or unverified
	Position Position // where the client was before the gap

	// After is the ID of the last message that the client received.
	After string
	// Since is when a client without such a message subscribed, by the clock of its node. If both
	// are zero, the starting point is unknown and the gap cannot be filled.
	Since time.Time
}

type fillFunc = func(context.Context, Gap) ([]Message, error)

// SetDefaultFillGap sets the function that fills gaps if the Config has neither FillGap nor OnGap.
// Package outbox calls it.
func (h *Hub) SetDefaultFillGap(fill func(context.Context, Gap) ([]Message, error)) {
	if h.cfg.FillGap == nil && h.cfg.OnGap == nil {
		h.delivery.withLock(func() { h.delivery.filler.fn = fill })
	}
}

// fillFunc returns the configured callback in the form of FillGap, or nil.
func (c *Config) fillFunc() fillFunc {
	if c.FillGap != nil || c.OnGap == nil {
		return c.FillGap
	}
	return func(ctx context.Context, g Gap) ([]Message, error) {
		return c.OnGap(ctx, g.Identity, g.Topic, g.After)
	}
}

// startPrefix begins a start marker, which holds the time of a subscription. The marker takes the
// place of the last message ID in a cursor until there is a message. No ID begins with NUL.
const startPrefix = "\x00"

func startMarker(t time.Time) string { return startPrefix + strconv.FormatInt(t.UnixMilli(), 10) }

// lastMessageID returns the ID of the subscription's last message, or "".
func (s *subscriber) lastMessageID() string {
	if strings.HasPrefix(s.lastID, startPrefix) {
		return ""
	}
	return s.lastID
}

// gap describes a gap that begins at the subscription's position.
func (s *subscriber) gap(reason string) Gap {
	g := Gap{
		Identity: s.conn.Identity(), ConnID: s.conn.id, Topic: s.topic.name, Reason: reason, After: s.lastMessageID(),
		Position: Position{Epoch: s.pos.Epoch.String(), Offset: s.pos.Offset},
	}
	if text, ok := strings.CutPrefix(s.lastID, startPrefix); ok {
		if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
			g.Since = time.UnixMilli(ms)
		}
	}
	return g
}
