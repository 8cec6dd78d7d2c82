package wsfanout

import (
	"slices"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// prepared is a record as a frame, built once for all its subscribers on this node.
type prepared struct {
	env   envelope
	frame sock.Frame
	skip  *sock.Frame
}

func (p *prepared) skipFrame(topic string, rec *wire.Record) *sock.Frame {
	if p.skip == nil {
		p.skip = sock.Text(frame.Marshal(frame.Server{Type: frame.Skip, Topic: topic, Epoch: rec.Epoch.String(), Offset: rec.Offset}))
	}
	return p.skip
}

func (e *envelope) leavesOut(c *Conn) bool {
	// A Subscription without a user is not one of the anonymous visitors.
	return len(e.exceptUsers) > 0 && slices.Contains(e.exceptUsers, c.who.User) && (c.kind != inProcess || c.who.User != "") ||
		len(e.exceptConns) > 0 && slices.Contains(e.exceptConns, c.id)
}

// preparedFrames caches the frames of retained records, for subscribers that catch up at the same
// time. Live delivery does not use it, and it is emptied every minute.
type preparedFrames struct {
	of    map[preparedKey]*prepared
	order []preparedKey
	bytes int
}

type preparedKey struct {
	topic, id string
	at        cursor.Position
}

const (
	preparedBytes = 8 << 20
	preparedCount = 8192
)

// prepareLocked returns the frame of a retained record, or nil for a gap.
func (d *delivery) prepareLocked(r *room, rec *wire.Record) *prepared {
	if rec.Kind == wire.Gap || rec.Kind == wire.Ephemeral {
		return d.encodeLocked(r, rec)
	}
	k, key := &d.prepared, preparedKey{r.topic, rec.ID, rec.Position}
	if p := k.of[key]; p != nil {
		return p
	}
	p := d.encodeLocked(r, rec)
	if k.of == nil {
		k.of = map[preparedKey]*prepared{}
	}
	k.of[key] = p
	k.order = append(k.order, key)
	k.bytes += p.frame.Len()
	for len(k.order) > 1 && (k.bytes > preparedBytes || len(k.order) > preparedCount) {
		k.bytes -= k.of[k.order[0]].frame.Len()
		delete(k.of, k.order[0])
		k.order[0], k.order = preparedKey{}, k.order[1:]
	}
	return p
}

// encodeLocked builds the frame of a record. It returns nil for a gap or an unreadable ephemeral.
func (d *delivery) encodeLocked(r *room, rec *wire.Record) *prepared {
	if rec.Kind == wire.Gap {
		return nil
	}
	env, err := decodeEnvelope(rec.Data)
	b := r.shard.text[:0]
	if rec.Kind == wire.Ephemeral {
		if err != nil {
			return nil
		}
		b = frame.AppendMessage(b, frame.Ephemeral, r.topic, "", 0, "", env.data)
	} else {
		if err != nil {
			d.log.Error("record cannot be read", "topic", r.topic, "id", rec.ID, "error", err)
		}
		b = frame.AppendMessage(b, frame.Message, r.topic, r.epochText(rec.Epoch), rec.Offset, rec.ID, env.data)
	}
	if cap(b) <= 64<<10 {
		r.shard.text = b
	}
	env.data = nil // the frame has a copy
	p := &prepared{env: env}
	p.frame.SetText(b)
	return p
}

// epochText returns epoch.String without allocating for each message.
func (r *room) epochText(epoch cursor.Term) string {
	if epoch != r.epoch {
		r.epoch, r.epochString = epoch, epoch.String()
	}
	return r.epochString
}
