package delivery

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A SlowPolicy has the values of wsfanout.SlowPolicy, which describes them.
type SlowPolicy uint8

const (
	Resume SlowPolicy = iota
	Conflate
	DropGap
	Disconnect
)

// Options are the options of a topic that concern delivery.
type Options struct {
	Slow   SlowPolicy
	MaxLag time.Duration // 0 for no limit
	Told   bool          // subscribers are notified of changes of presence
	Hidden bool          // presence is not tracked
}

// reasonSlow is the reason of a gap that DropGap or MaxLag causes. The engine supplies all others.
const reasonSlow = "slow"

// A topic keeps the newest ephemeral message of at most maxKeptEphemerals keys for slow
// subscribers, and delivers none that is older than keptEphemeralTTL.
const (
	maxKeptEphemerals = 256
	keptEphemeralTTL  = 10 * time.Second
)

// A keptEphemeral is the newest ephemeral message with a ConflateKey.
type keptEphemeral struct {
	number uint64
	at     time.Time
	frame  *preparedFrame
}

// policy returns the topic's SlowPolicy, except that a Subscription always has Resume.
func (s *Subscriber) policy() SlowPolicy {
	if s.conn.InProcess {
		return Resume
	}
	return s.topic.opts.Slow
}

// conflates reports whether the subscriber gets only the newest waiting message of each key.
func (s *Subscriber) conflates() bool { return s.policy() == Conflate && (s.slow || s.replay) }

// fallBehindLocked moves a subscriber to stateBehind. It continues from the ring when its socket
// has drained.
func (d *Delivery) fallBehindLocked(s *Subscriber) {
	s.state = stateBehind
	d.detectSlowLocked(s)
	d.awaitDrainLocked(s)
}

// detectSlowLocked decides whether a subscription that is behind counts as slow. The socket's short
// queue also fills during a burst or a replay, and neither says anything about the client.
func (d *Delivery) detectSlowLocked(s *Subscriber) {
	switch {
	case s.conn.Paused():
		s.replay = true
	case s.slow || s.replay || s.policy() == Resume:
	case s.conn.Sock.Stalled():
		s.slow = true
		if s.policy() == Disconnect {
			d.closeSlowLocked(s)
		}
	}
}

// closeSlowLocked closes the connection of a subscriber that cannot catch up, with code 4008.
func (d *Delivery) closeSlowLocked(s *Subscriber) {
	if !s.conn.closedAsSlow.Swap(true) {
		d.Count.Behind.Add(1)
		s.conn.Sock.Close(sock.CodeBehind, "behind: resume from your position")
	}
}

// dropGapLocked skips to the end of the ring and reports a gap.
func (d *Delivery) dropGapLocked(s *Subscriber) {
	at, ok := d.up.Position(s.topic.name)
	s.state = stateLive
	s.slow = false
	if !ok || at == s.pos {
		return
	}
	d.Count.Gaps.Add(1)
	s.pos = at
	s.conn.Sock.Send(sock.Text(frame.Marshal(frame.Server{
		Type:   frame.Gap,
		Topic:  s.topic.name,
		Reason: reasonSlow,
		After:  s.lastMessageID(),
		Epoch:  at.Epoch.String(),
		Offset: at.Offset,
	})))
}

// conflateLocked queues the newest record of each key. It returns false if the socket is full.
func (d *Delivery) conflateLocked(s *Subscriber, records []*wire.Record, lane sock.Lane) bool {
	newest := map[string]uint64{}
	for _, rec := range records {
		if p := d.prepareLocked(s.topic, rec); p != nil && p.env.ConflateKey != "" {
			newest[p.env.ConflateKey] = rec.Offset
		}
	}

	// Each run of superseded records in one epoch becomes a single skip frame.
	run := 0
	end := (*wire.Record)(nil)
	sendSkip := func() bool {
		if run == 0 {
			return true
		}

		f := sock.Text(frame.Marshal(frame.Server{Type: frame.Skip, Topic: s.topic.name, N: run, Epoch: end.Epoch.String(), Offset: end.Offset}))
		if !s.conn.Sock.Offer(f, lane) {
			return false
		}

		s.pos = end.Position
		run = 0
		return true
	}

	for _, rec := range records {
		p := d.prepareLocked(s.topic, rec)
		superseded := p != nil && p.env.ConflateKey != "" && newest[p.env.ConflateKey] > rec.Offset && rec.Offset > s.pos.Offset
		runEnds := run > 0 && (!superseded || end.Epoch != rec.Epoch)
		if runEnds && !sendSkip() {
			return false
		}

		if superseded {
			run++
			end = rec
			d.Count.Conflated.Add(1)
			continue
		}

		if s.state == stateLive && !d.sendRecordLocked(s, rec, p, lane) {
			return false
		}
	}
	return sendSkip()
}

// sendEphemeralLocked delivers an ephemeral message unless the socket is full. With Conflate, the
// newest message of each key is delivered later.
func (d *Delivery) sendEphemeralLocked(s *Subscriber, p *preparedFrame, lane sock.Lane) {
	if p == nil || (s.state != stateLive && s.state != stateBehind) || p.env.Excludes(s.conn) {
		return
	}

	if s.firstMissed == 0 && !s.conn.Paused() && s.conn.Sock.OfferOnce(&p.frame, lane) {
		d.Count.Delivered.Add(1)
		return
	}

	d.Count.Dropped.Add(1)
	if t := s.topic; s.policy() == Conflate && p.env.ConflateKey != "" {
		if s.firstMissed == 0 {
			s.firstMissed = t.keptCount
		}
		d.awaitDrainLocked(s)
	}
}

// keepEphemeralLocked keeps an ephemeral message of a Conflate topic for subscribers whose sockets
// are full.
func (d *Delivery) keepEphemeralLocked(t *Topic, rec *wire.Record, p *preparedFrame) {
	if rec.Kind != wire.Ephemeral || t.opts.Slow != Conflate || p == nil || p.env.ConflateKey == "" {
		return
	}

	if len(t.kept) >= maxKeptEphemerals || t.kept == nil {
		t.kept = map[string]*keptEphemeral{}
	}

	t.keptCount++
	t.kept[p.env.ConflateKey] = &keptEphemeral{t.keptCount, time.Now(), p}
}

// sendMissedLocked delivers the newest missed ephemeral message of each key.
func (d *Delivery) sendMissedLocked(s *Subscriber) {
	for from := s.firstMissed; from != 0; {
		// Find the oldest kept message that the subscriber lacks and that has not expired.
		var next *keptEphemeral
		for _, kept := range s.topic.kept {
			if kept.number >= from && (next == nil || kept.number < next.number) && time.Since(kept.at) < keptEphemeralTTL {
				next = kept
			}
		}
		if next == nil {
			s.firstMissed = 0
			return
		}

		if !next.frame.env.Excludes(s.conn) {
			if !s.conn.Sock.Offer(&next.frame.frame, sock.Direct) {
				s.firstMissed = next.number
				d.awaitDrainLocked(s)
				return
			}
			d.Count.Delivered.Add(1)
		}
		from = next.number + 1
	}
}
