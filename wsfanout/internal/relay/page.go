package relay

import (
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// Oldest is a position in no log. A window from it begins at the oldest record.
var Oldest = home.Position{Epoch: home.Term{Node: "-"}}

// readPage requests only the records in a client's window, and reports whether that is possible.
// The records bypass the ring, so live entries do not wait for them. If the result is not a plain
// run of messages, the client waits for a backfill instead.
func (t *topic) readPage(id home.ClientID, c *client) bool {
	w := c.window
	pos := c.cursor.Pos
	end := t.last().Offset
	newestAfterCursor := w.Newest && pos != Oldest && w.Before == 0
	if !t.takesSpans || w == (wire.Window{}) || newestAfterCursor {
		return false
	}

	if w.Before != 0 {
		end = min(end, w.Before-1)
	}
	from := pos.Offset + 1
	count := max(1, end-min(end, pos.Offset))
	switch limit := uint64(w.Limit); {
	case limit == 0 || limit >= count:
	case !w.Newest:
		count = limit
	case pos == Oldest:
		from = end - limit + 1
		count = limit
	}

	t.shard.stats.Requests++
	t.shard.request(t.readFrom(from, count), func(r *Result) {
		if t.clients[id] != c {
			return
		}

		recs := t.decodePage(r)
		if len(recs) == 0 || !t.beginsPage(recs[0], pos, from) {
			// Without its window, the client does not come back to readPage.
			c.window = wire.Window{}
			t.waiting = append(t.waiting, id)
			t.serve()
			return
		}

		a := &home.Answer{Client: id, Topic: t.name, Kind: home.Resumed, Start: recs[0].Position, Records: recs}
		a.Start.Offset--
		if a.Start != pos {
			a.Kind = home.Gapped
			a.From = pos
			a.Reason = home.ReasonRing
		}
		t.shard.out.Events = append(t.shard.out.Events, a)
	})
	return true
}

// beginsPage reports whether first may begin the page that was requested from an offset on, for a
// client at pos. The page may begin later than requested, but only before the ring.
func (t *topic) beginsPage(first *home.Record, pos home.Position, from uint64) bool {
	if pos != Oldest && first.Epoch != pos.Epoch {
		return false
	}
	return from <= first.Offset && first.Offset <= max(from, t.base.Offset)
}

// decodePage returns the records of a result if they are consecutive messages that fit in memory.
func (t *topic) decodePage(r *Result) (recs []*home.Record) {
	if r.Err != nil || r.Log.ID != t.storeID {
		return nil
	}
	room := t.maxBackfill()
	for i, e := range r.Log.Entries {
		rec, _, err := t.decode(e)
		room -= len(e.Data)
		if err != nil || room < 0 || rec.Kind != wire.Data {
			return nil
		}
		if i > 0 && !follows(recs[i-1].Position, rec) {
			return nil
		}
		recs = append(recs, rec)
	}
	return recs
}
