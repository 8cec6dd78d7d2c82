package wsfanout

import (
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// SlowPolicy decides how a subscriber that reads too slowly is treated. The hub queues only a few
// frames per socket. A slow subscriber keeps a position in the retained messages instead.
//
// A subscriber is slow when new messages wait for it and the connection's send buffer is full. A
// burst that the connection can take does not make it slow. Neither does catching up after a
// resume, unless the messages expire meanwhile.
type SlowPolicy uint8

const (
	// Resume continues from that position. If the messages have expired, the socket is closed with
	// 4008 and the client gets a gap when it resumes. This is the default.
	Resume SlowPolicy = iota
	// Conflate is like Resume but delivers only the newest waiting message of each ConflateKey,
	// including ephemeral ones, and also on a resume. Expired messages are reported as a gap, and
	// the socket stays open.
	Conflate
	// DropGap drops the waiting messages and reports a gap without calling FillGap.
	DropGap
	// Disconnect closes the socket with 4008 as soon as it is slow.
	Disconnect
)

// PresenceMode decides how the subscribers of a topic are tracked.
type PresenceMode uint8

const (
	// Listed topics track their users for Hub.Presence. This is the default.
	Listed PresenceMode = iota
	// Told topics also notify their subscribers when a user joins or leaves.
	Told
	// Hidden topics track nothing, and Hub.Presence returns no users.
	Hidden
)

// TopicOptions configures a topic.
type TopicOptions struct {
	Slow     SlowPolicy   // default Resume
	Presence PresenceMode // default Listed

	// MaxAge and MaxBytes limit the messages that the topic retains for resuming clients and for
	// Hub.History. The defaults are 5 minutes and 1 MiB. Config.MaxMemory applies as well.
	MaxAge   time.Duration
	MaxBytes int
}

// validate checks the result of Config.Topic.
func (o TopicOptions) validate() error {
	var errs []error
	if o.Slow > Disconnect {
		errs = append(errs, fmt.Errorf("TopicOptions.Slow is %d: give Resume, Conflate, DropGap or Disconnect", o.Slow))
	}
	if o.Presence > Hidden {
		errs = append(errs, fmt.Errorf("TopicOptions.Presence is %d: give Listed, Told or Hidden", o.Presence))
	}
	if o.MaxAge != 0 && o.MaxAge < time.Millisecond {
		errs = append(errs, fmt.Errorf("TopicOptions.MaxAge is %v: give a duration such as 30*time.Second, or 0 for 5 minutes", o.MaxAge))
	}
	if o.MaxBytes < 0 {
		errs = append(errs, fmt.Errorf("TopicOptions.MaxBytes is %d: give a positive size, or 0 for 1 MiB", o.MaxBytes))
	}
	return errors.Join(errs...)
}

// reasonSlow is the reason of a gap that the DropGap policy causes. The engine supplies all others.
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

// optionsOf calls Config.Topic. New cannot check the results in advance, so an invalid retention
// limit is logged here and replaced with zero, which means the default.
func (c *Config) optionsOf(topic string) TopicOptions {
	if c.Topic == nil {
		return TopicOptions{}
	}
	o := c.Topic(topic)
	if err := o.validate(); err != nil {
		if !c.loggedBadTopic.Swap(true) {
			c.Logger.Error("Config.Topic returned invalid options; using the defaults for them", "topic", topic, "error", err)
		}
		o.MaxBytes = max(o.MaxBytes, 0)
		if o.MaxAge < time.Millisecond {
			o.MaxAge = 0
		}
	}
	return o
}

func (c *Config) optionsOfAll(topics []string) []TopicOptions {
	opts := make([]TopicOptions, len(topics))
	for i, t := range topics {
		opts[i] = c.optionsOf(t)
	}
	return opts
}

func (s *subscriber) policy() SlowPolicy {
	if s.conn.kind == inProcess {
		return Resume
	}
	return s.topic.opts.Slow
}

// conflates reports whether the subscriber gets only the newest waiting message of each key.
func (s *subscriber) conflates() bool { return s.policy() == Conflate && (s.slow || s.replay) }

// fallBehindLocked moves a subscriber to stateBehind. It continues from the ring when its socket
// has drained.
func (d *delivery) fallBehindLocked(s *subscriber) {
	s.state = stateBehind
	d.detectSlowLocked(s)
	d.awaitDrainLocked(s)
}

// detectSlowLocked decides whether a subscription that is behind counts as slow. The socket's short
// queue also fills during a burst or a replay, and neither says anything about the client.
func (d *delivery) detectSlowLocked(s *subscriber) {
	switch {
	case s.conn.paused():
		s.replay = true
	case s.slow || s.replay || s.policy() == Resume:
	case s.conn.sock.Stalled():
		if s.slow = true; s.policy() == Disconnect {
			d.closeSlowLocked(s)
		}
	}
}

// closeSlowLocked closes the connection of a subscriber that cannot catch up, with code 4008.
func (d *delivery) closeSlowLocked(s *subscriber) {
	if !s.conn.closedAsSlow.Swap(true) {
		d.count.behind.Add(1)
		s.conn.sock.Close(sock.CodeBehind, "behind: resume from your position")
	}
}

// dropGapLocked skips to the end of the ring and reports a gap.
func (d *delivery) dropGapLocked(s *subscriber) {
	at, ok := d.up.position(s.topic.name)
	s.state, s.slow = stateLive, false
	if !ok || at == s.pos {
		return
	}
	d.count.gaps.Add(1)
	s.pos = at
	s.conn.sock.Send(sock.Text(frame.Marshal(frame.Server{Type: frame.Gap, Topic: s.topic.name, Reason: reasonSlow, After: s.lastMessageID(),
		Epoch: at.Epoch.String(), Offset: at.Offset})))
}

// conflateLocked queues the newest record of each key. It returns false if the socket is full.
func (d *delivery) conflateLocked(s *subscriber, records []*wire.Record, lane sock.Lane) bool {
	newest := map[string]uint64{}
	for _, rec := range records {
		if p := d.prepareLocked(s.topic, rec); p != nil && p.env.conflateKey != "" {
			newest[p.env.conflateKey] = rec.Offset
		}
	}
	// Each run of superseded records in one epoch becomes a single skip frame.
	run, end := 0, (*wire.Record)(nil)
	sendSkip := func() bool {
		if run == 0 {
			return true
		}
		f := sock.Text(frame.Marshal(frame.Server{Type: frame.Skip, Topic: s.topic.name, N: run, Epoch: end.Epoch.String(), Offset: end.Offset}))
		if !s.conn.sock.Offer(f, lane) {
			return false
		}
		s.pos, run = end.Position, 0
		return true
	}
	for _, rec := range records {
		p := d.prepareLocked(s.topic, rec)
		superseded := p != nil && p.env.conflateKey != "" && newest[p.env.conflateKey] > rec.Offset && rec.Offset > s.pos.Offset
		if run > 0 && (!superseded || end.Epoch != rec.Epoch) && !sendSkip() {
			return false
		}
		if superseded {
			run, end = run+1, rec
			d.count.conflated.Add(1)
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
func (d *delivery) sendEphemeralLocked(s *subscriber, p *preparedFrame, lane sock.Lane) {
	if p == nil || s.state != stateLive && s.state != stateBehind || p.env.excludes(s.conn) {
		return
	}
	if s.firstMissed == 0 && !s.conn.paused() && s.conn.sock.OfferOnce(&p.frame, lane) {
		d.count.delivered.Add(1)
		return
	}
	d.count.dropped.Add(1)
	if t := s.topic; s.policy() == Conflate && p.env.conflateKey != "" {
		if s.firstMissed == 0 {
			s.firstMissed = t.keptCount
		}
		d.awaitDrainLocked(s)
	}
}

// keepEphemeralLocked keeps an ephemeral message of a Conflate topic for subscribers whose sockets
// are full.
func (d *delivery) keepEphemeralLocked(t *localTopic, rec *wire.Record, p *preparedFrame) {
	if rec.Kind != wire.Ephemeral || t.opts.Slow != Conflate || p == nil || p.env.conflateKey == "" {
		return
	}
	if len(t.kept) >= maxKeptEphemerals || t.kept == nil {
		t.kept = map[string]*keptEphemeral{}
	}
	t.keptCount++
	t.kept[p.env.conflateKey] = &keptEphemeral{t.keptCount, time.Now(), p}
}

// sendMissedLocked delivers the newest missed ephemeral message of each key.
func (d *delivery) sendMissedLocked(s *subscriber) {
	for from := s.firstMissed; from != 0; {
		var next *keptEphemeral
		for _, l := range s.topic.kept {
			if l.number >= from && (next == nil || l.number < next.number) && time.Since(l.at) < keptEphemeralTTL {
				next = l
			}
		}
		if next == nil {
			s.firstMissed = 0
			return
		}
		if !next.frame.env.excludes(s.conn) {
			if !s.conn.sock.Offer(&next.frame.frame, sock.Direct) {
				s.firstMissed = next.number
				d.awaitDrainLocked(s)
				return
			}
			d.count.delivered.Add(1)
		}
		from = next.number + 1
	}
}
