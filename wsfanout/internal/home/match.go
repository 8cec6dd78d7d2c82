package home

import "github.com/nines-go/nines/wsfanout/internal/wire"

// A matchResult says how a position relates to a topic's log.
type matchResult uint8

const (
	absent  matchResult = iota // the position is not known to be on this branch
	trimmed                    // it is on this branch, but some later records are gone
	present                    // the ring has all records after it
)

// match looks for a position in a topic's log, up to the offset that limit returns. A position is
// in a log if the record at its offset has its epoch (R15). If the position is present, start is
// this log's form of it, which differs from p if p is the start of the topic in an earlier epoch.
func (c *copyLog) match(topic string, p Position, limit func(*topicLog) uint64) (start Position, v matchResult) {
	l := c.topics.get(topic)
	if l == nil {
		// An unknown topic is matched like an empty one that begins at the floor.
		l = &topicLog{epochs: &epochs{floor: c.floorEpoch}, first: c.floor, startOffset: c.floor}
	}

	if l.neverWritten() {
		switch {
		case p.Offset == l.first && c.matchesStart(l, p.Epoch, c.epoch()):
			return Position{Epoch: c.epoch(), Offset: p.Offset}, present
		case p.Offset < l.first && c.hasEpoch(p.Epoch):
			return Position{}, trimmed
		}
		return Position{}, absent
	}

	switch {
	case p.Offset > limit(l): // past the end
		return Position{}, absent
	case p.Offset > l.first: // in the ring
		if at := l.at(p.Offset); at.Epoch == p.Epoch {
			return at, present
		}
		return Position{}, absent
	case p.Offset == l.first: // just before the ring
		if l.base().Epoch == p.Epoch || (p.Offset == l.startOffset && c.matchesStart(l, p.Epoch, l.epochs.start)) {
			return l.base(), present
		}
		return Position{}, absent
	case p.Offset == l.startOffset: // at the start of a topic whose first records are trimmed
		if c.matchesStart(l, p.Epoch, l.epochs.start) {
			return Position{}, trimmed
		}
		return Position{}, absent
	case p.Offset < l.startOffset: // from before the topic was forgotten and began again
		if c.hasEpoch(p.Epoch) {
			return Position{}, trimmed
		}
		return Position{}, absent
	}

	// The record at this offset is trimmed, so the remembered ends of the epochs decide.
	marks := l.marks(nil)
	for i, m := range marks {
		if m.Epoch == p.Epoch {
			if p.Offset <= m.Offset && (i == 0 || p.Offset > marks[i-1].Offset) {
				return Position{}, trimmed
			}
			break
		}
	}
	return Position{}, absent
}

// matchesStart reports whether a client may have been given epoch e with the position before a
// topic's first record, which is in epoch startEpoch. For that, e must lead to startEpoch by
// verified transitions and must not precede the epoch of the forgotten record at the same offset.
// Otherwise a client of a lost branch would be resumed if it happened to be at the offset at which
// a forgotten topic begins again.
func (c *copyLog) matchesStart(l *topicLog, e, startEpoch Term) bool {
	if !c.verifiedPath(e, startEpoch) {
		return false
	}
	if l.epochs.floor.IsZero() {
		return true
	}

	floor := c.epochIndex(l.epochs.floor)
	return floor >= 0 && floor <= c.epochIndex(e)
}

// contains reports whether a committed record is in this log, even if it has been trimmed. Nothing
// is known about records before the topic's start, so they count as missing: a false gap report is
// better than a silent loss.
func (c *copyLog) contains(t wire.Tip) bool {
	if l := c.topics.get(t.Topic); l == nil || l.neverWritten() || t.At.Offset <= l.startOffset {
		return false
	}
	_, v := c.match(t.Topic, t.At, (*topicLog).last)
	return v != absent
}
