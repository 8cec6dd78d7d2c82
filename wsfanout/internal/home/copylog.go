package home

import (
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// maxLineage bounds the epochs that a copy remembers.
const maxLineage = 64

// A copyLog is one node's copy of a partition.
//
// A node gets a copy as a proposer, which adopts the best one or creates an empty one (R4), or as a
// replica, from INSTALL (R7). The copy is then in one of these states:
//
//   - incomplete: it has all topic headers, IDs and uncommitted records, but older records are
//     still being backfilled (R22). The pair can already serve publishes.
//   - complete: it has every record that the retention allows and a source could supply.
//   - stale: a newer term is active without this node. The copy is dropped after RETURNOK (R8).
//
// Invariants:
//
//   - Of two copies with the same term, the shorter one is a prefix of the longer one.
//   - At most one node has the token of an epoch. The token leaves with a PROMISE (R3) and is never
//     sent in INSTALL.
//   - Only the node with the token assigns positions, always in the last epoch of lineage (R6).
//   - floor is at least the last offset of every topic that the copy has forgotten, so no offset is
//     used twice (R21).
type copyLog struct {
	term       Term           // the term in which the copy was last installed
	length     uint64         // the number of records appended since then
	token      bool           // this node may write the current epoch
	lineage    []wire.Lineage // the latest epochs, oldest first
	floor      uint64         // the offset at which new topics begin (R21)
	floorEpoch Term           // the epoch of the forgotten record at floor
	topics     topicTable
	ids        idWindow   // publish IDs that the application chose, and gap record IDs
	sessions   []*session // generated publish IDs, by origin (R26)
	backfill   backfillState
	shared     []*epochs // recently used values that topics can share; see internEpochs
	used       usage     // the memory of the topics and their records

	parent       Term   // the term of the copy from which this one was made
	parentLength uint64 // the length of that copy
	ancestors    []Term // the latest terms before parent, oldest first
	delegated    Term   // the term whose replica may have acknowledged uncommitted records (R31)
}

// epoch returns the current epoch, or zero if there has been none.
func (c *copyLog) epoch() Term {
	if len(c.lineage) == 0 {
		return Term{}
	}
	return c.lineage[len(c.lineage)-1].Epoch
}

func (c *copyLog) hasEpoch(e Term) bool { return c.epochIndex(e) >= 0 }

// epochIndex returns the index of an epoch in the lineage, or -1.
func (c *copyLog) epochIndex(e Term) int {
	return slices.IndexFunc(c.lineage, func(x wire.Lineage) bool { return x.Epoch == e })
}

// verifiedPath reports whether epoch to equals from, or descends from it by verified transitions
// only.
func (c *copyLog) verifiedPath(from, to Term) bool {
	in := false
	for _, x := range c.lineage {
		if in && !x.Verified {
			in = false
		}
		if x.Epoch == from {
			in = true
		}
		if x.Epoch == to {
			return in
		}
	}
	return false
}

// beginEpoch starts the epoch that is named after term, and takes its token (R6).
func (c *copyLog) beginEpoch(term Term, verified bool) {
	if len(c.lineage) == maxLineage {
		c.lineage = append(c.lineage[:0], c.lineage[1:]...)
	}
	c.lineage = append(c.lineage, wire.Lineage{Epoch: term, Verified: verified})
	c.token = true
}

// extends reports whether this log contains that of a copy with the given term and length, apart
// from trimmed records and forgotten topics.
func (c *copyLog) extends(term Term, length uint64) bool {
	prefixOfThis := term == c.term && length <= c.length
	prefixOfParent := term == c.parent && length <= c.parentLength
	return !term.IsZero() && (prefixOfThis || prefixOfParent)
}

// internEpochs returns a pointer to a value that equals e. Topics with a single epoch share one,
// which saves memory.
func (c *copyLog) internEpochs(e epochs) *epochs {
	const maxShared = 8
	if len(e.ends) > 0 {
		return new(e)
	}

	for _, s := range c.shared {
		if s.last == e.last && s.start == e.start && s.floor == e.floor {
			return s
		}
	}

	c.shared = append(c.shared[max(0, len(c.shared)-maxShared):], new(e))
	return c.shared[len(c.shared)-1]
}

// add adds an empty topic that begins at the offset start.
func (c *copyLog) add(name string, e epochs, start uint64, lastUsed time.Duration) *topicLog {
	l := &topicLog{name: strings.Clone(name), epochs: noEpochs, first: start, startOffset: start, lastUsed: lastUsed}
	l.setEpochs(c.internEpochs(e), &c.used)
	c.used[forTopics] += topicSize(name)
	c.topics.add(l)
	return l
}

// topic returns a topic's log, which it creates at the floor if necessary.
func (c *copyLog) topic(name string, now time.Duration) *topicLog {
	if l := c.topics.get(name); l != nil {
		return l
	}
	return c.add(name, epochs{floor: c.floorEpoch}, c.floor, now)
}

// commitAll marks every record as committed.
func (c *copyLog) commitAll() {
	c.delegated = Term{}
	for _, l := range c.topics.all {
		l.uncommitted = 0
	}
}

// position returns the position of an offset in a topic. A topic that has never had a record is in
// the current epoch.
func (c *copyLog) position(l *topicLog, offset uint64) Position {
	p := l.at(offset)
	if p.Epoch.IsZero() {
		p.Epoch = c.epoch()
	}
	return p
}

// topicAfter returns the log to which the replica appends the record that follows prev. If the
// topic is new here, or either node of the pair has forgotten it, the log restarts at prev, because
// the leader's position is authoritative (R21).
func (c *copyLog) topicAfter(topic string, prev Position, now time.Duration) *topicLog {
	l := c.topics.get(topic)
	if l != nil && l.lastPos() == prev {
		return l
	}

	e := epochs{start: prev.Epoch, floor: prev.Epoch, last: prev.Epoch}
	if prev.Offset == c.floor {
		e.floor = c.floorEpoch
	}
	if l == nil {
		return c.add(topic, e, prev.Offset, now)
	}

	c.dropSources(l, allSources)
	l.reset(c.internEpochs(e), prev.Offset, &c.used)
	l.startOffset = prev.Offset
	return l
}

// forget releases a topic that the caller removes from the table. It raises the floor to the
// topic's end, so that none of its offsets is used again. The floor also keeps the newest epoch
// that had a record at its offset, which matchesStart needs.
func (c *copyLog) forget(l *topicLog) {
	if p := l.lastPos(); p.Offset > c.floor || (p.Offset == c.floor && c.epochIndex(p.Epoch) > c.epochIndex(c.floorEpoch)) {
		c.floor = p.Offset
		c.floorEpoch = p.Epoch
	}

	c.dropSources(l, allSources)
	l.reset(noEpochs, 0, &c.used)
	c.used[forTopics] -= topicSize(l.name)
}

// tips returns the committed ends of all topics that have had records.
func (c *copyLog) tips() []wire.Tip {
	var tips []wire.Tip
	for _, l := range c.topics.all {
		if !l.neverWritten() && l.committed() > l.startOffset {
			tips = append(tips, wire.Tip{Topic: l.name, At: l.at(l.committed())})
		}
	}
	return tips
}

// missing returns the tips that are not in this log.
func (c *copyLog) missing(tips []wire.Tip) []wire.Tip {
	return slices.DeleteFunc(slices.Clone(tips), c.contains)
}

// worseThan reports whether a received copy is better than c, which may be nil. The higher term is
// better, then the longer copy, then the one with the token (R4).
func (c *copyLog) worseThan(o *wire.Copy) bool {
	if c == nil {
		return true
	}
	if x := o.Term.Compare(c.term); x != 0 {
		return x > 0
	}
	if o.Length != c.length {
		return o.Length > c.length
	}
	return o.Token && !c.token
}
