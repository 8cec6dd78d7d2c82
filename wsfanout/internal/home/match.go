package home

import "github.com/nines-go/nines/wsfanout/internal/wire"

type verdict uint8

const (
	absent  verdict = iota // not on this branch, or not known to be
	trimmed                // on this branch, but what follows is not all here
	present                // here, with all that follows
)

// match says whether a position is in a topic's log (R15), looking at offsets up to limit. When it is present,
// start is how this log writes it: a position at the birth of a topic may have been told under an earlier epoch.
func (c *copyLog) match(topic string, p Position, limit func(*topicLog) uint64, compare bool) (start Position, v verdict) {
	l := c.topics.get(topic)
	if l == nil {
		l = &topicLog{epochs: &epochs{from: c.floorBy}, first: c.floor, birth: c.floor}
	}
	same := func(a, b Term) bool { return a == b || !compare }
	if l.unborn() {
		switch {
		case p.Offset == l.first && (c.atBirth(l, p.Epoch, c.epoch()) || !compare):
			return Position{Epoch: c.epoch(), Offset: p.Offset}, present
		case p.Offset < l.first && c.hasEpoch(p.Epoch):
			return Position{}, trimmed
		}
		return Position{}, absent
	}
	switch {
	case p.Offset > limit(l):
		return Position{}, absent
	case p.Offset > l.first:
		if at := l.at(p.Offset); same(at.Epoch, p.Epoch) {
			return at, present
		}
		return Position{}, absent
	case p.Offset == l.first:
		if same(l.base().Epoch, p.Epoch) || p.Offset == l.birth && c.atBirth(l, p.Epoch, l.epochs.born) {
			return l.base(), present
		}
		return Position{}, absent
	case p.Offset == l.birth:
		if c.atBirth(l, p.Epoch, l.epochs.born) {
			return Position{}, trimmed
		}
		return Position{}, absent
	case p.Offset < l.birth:
		if c.hasEpoch(p.Epoch) {
			return Position{}, trimmed
		}
		return Position{}, absent
	}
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

// atBirth reports whether the position before a topic's first record may have been told under an epoch: a later one than
// that of the forgotten record there, from which the epoch of the birth follows.
func (c *copyLog) atBirth(l *topicLog, e, birth Term) bool {
	return c.reaches(e, birth) && (l.epochs.from.IsZero() || c.index(l.epochs.from) >= 0 && c.index(l.epochs.from) <= c.index(e))
}

// has reports whether a record that some branch acknowledged is in this log, trimmed or not. Of what was before a topic's
// birth nothing is known any more, so it counts as missing: better a false report than a loss in silence.
func (c *copyLog) has(t wire.Tip) bool {
	if l := c.topics.get(t.Topic); l == nil || l.unborn() || t.At.Offset <= l.birth {
		return false
	}
	_, v := c.match(t.Topic, t.At, (*topicLog).last, true)
	return v != absent
}
