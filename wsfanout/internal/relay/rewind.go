package relay

import (
	"maps"
	"slices"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A broker that loses its newest entries must change Log.ID, but it can notice the loss only if
// some process remembers them. When all hubs restart together with the broker, only the cursors of
// clients show that positions are being reused. A cursor is not trusted, so it affects no other
// client.
//
// A client drops records at offsets that it has shown before. Until the log has grown past them,
// such a client is muted: it gets a gap in place of each record.

// rewound reports whether a client was shown records that this log does not have, and the highest
// offset that it was shown.
func (t *topic) rewound(c *home.Cursor) (shown uint64, ok bool) {
	last := t.last()
	i := slices.IndexFunc(c.Seen, func(p home.Position) bool { return p.Epoch == last.Epoch })
	if i < 0 || t.shard.cfg.Sequenced { // Such a broker notices every loss itself.
		return 0, false
	}

	seen := c.Seen[i]
	switch {
	case seen.Offset > last.Offset || seen.Offset > max(c.Pos.Offset, t.base.Offset):
		// The client has seen past the end of the log, or past both its own position and the base.
		return seen.Offset, true
	case seen != c.Pos || seen.Offset <= t.base.Offset || c.Last == "" || c.Last[0] == 0:
		return 0, false // Last is not the ID of a record in the ring
	}

	// The client's last record and the ring's have the same position. A different ID proves that
	// the position was reused, unless the ring's record may have been withheld from the client.
	r := t.after(seen.Offset - 1)[0]
	withheld := t.shard.cfg.Withheld
	return seen.Offset, r.ID != c.Last && withheld != nil && !withheld(r.Data)
}

// answerRewound makes a the report of a gap that covers the offsets up to shown.
func (t *topic) answerRewound(a *home.Answer, from home.Position, shown uint64) {
	t.shard.stats.Gaps++
	a.Kind = home.Gapped
	a.Reason = home.ReasonEpoch
	a.From = from

	if shown <= a.Start.Offset {
		a.Start.Offset = shown
		a.Records = slices.Clone(t.after(shown))
		return
	}

	if t.muted == nil {
		t.muted = map[home.ClientID]uint64{}
	}
	t.muted[a.Client] = shown
}

// reportMuted moves muted clients past the records that they would drop. The delivery that follows
// skips records at or before a client's position.
func (t *topic) reportMuted(recs []*home.Record) {
	if len(t.muted) == 0 || len(recs) == 0 || recs[0].Kind == wire.Ephemeral {
		return
	}

	from := recs[0].Position
	last := recs[len(recs)-1].Position
	from.Offset--

	for _, id := range slices.Sorted(maps.Keys(t.muted)) {
		start := last
		if shown := t.muted[id]; shown <= last.Offset {
			start.Offset = shown
			delete(t.muted, id)
		}

		t.shard.stats.Gaps++
		gap := &home.Gap{Reason: home.ReasonEpoch, From: from, Start: start}
		t.shard.out.Events = append(t.shard.out.Events,
			&home.Deliver{Topic: t.name, Gap: gap, Clients: []home.ClientID{id}})
	}
}
