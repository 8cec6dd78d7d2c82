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
	// including ephemeral ones, and also on a resume. Expired messages are reported as a gap, and the
	// socket stays open.
	Conflate
	// DropGap drops the waiting messages and reports a gap without calling OnGap.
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

// Reasons of a gap that the node itself decides on.
const reasonSlow = "slow"

// latestKeys bounds the keys whose newest ephemeral message is kept for slow sockets, latestAge
// their age.
const (
	latestKeys = 256
	latestAge  = 10 * time.Second
)

// latest is the newest ephemeral message of a key.
type latest struct {
	number uint64
	at     time.Time
	p      *prepared
}

// optionsOf calls Config.Topic. New cannot check the results in advance, so an invalid retention
// limit is logged here and replaced with zero, which means the default.
func (c *Config) optionsOf(topic string) TopicOptions {
	if c.Topic == nil {
		return TopicOptions{}
	}
	o := c.Topic(topic)
	if err := o.validate(); err != nil {
		if !c.badTopic.Swap(true) {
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

func (s *sub) policy() SlowPolicy {
	if s.conn.kind == inProcess {
		return Resume
	}
	return s.room.opts.Slow
}

func (s *sub) conflates() bool { return s.policy() == Conflate && (s.slow || s.replay) }

// slowLocked has a subscription continue from the ring when its socket has room again.
func (d *delivery) slowLocked(s *sub) {
	s.mode = behind
	d.judgeLocked(s)
	d.wakeLocked(s)
}

// judgeLocked decides whether a subscription that is behind counts as slow. The socket's short
// queue also fills during a burst or a replay, and neither says anything about the client.
func (d *delivery) judgeLocked(s *sub) {
	switch {
	case s.conn.held:
		s.replay = true
	case s.slow || s.replay || s.policy() == Resume:
	case s.conn.sock.Stalled():
		if s.slow = true; s.policy() == Disconnect {
			d.behindLocked(s)
		}
	}
}

// behindLocked closes a socket that has fallen behind for good.
func (d *delivery) behindLocked(s *sub) {
	if !s.conn.closed.Swap(true) {
		d.count.behind.Add(1)
		s.conn.sock.Close(sock.CodeBehind, "behind: resume from your position")
	}
}

// dropGapLocked skips to the end of the ring and reports a gap.
func (d *delivery) dropGapLocked(s *sub) {
	at, ok := d.up.at(s.room.topic)
	s.mode, s.slow = live, false
	if !ok || at == s.at {
		return
	}
	d.count.gaps.Add(1)
	s.at = at
	s.conn.sock.Send(sock.Text(frame.Marshal(frame.Server{Type: frame.Gap, Topic: s.room.topic, Reason: reasonSlow, After: s.after(),
		Epoch: at.Epoch.String(), Offset: at.Offset})))
}

// conflateLocked queues the newest record of each key. It returns false if the socket is full.
func (d *delivery) conflateLocked(s *sub, records []*wire.Record, lane sock.Lane) bool {
	newest := map[string]uint64{}
	for _, rec := range records {
		if p := d.prepareLocked(s.room, rec); p != nil && p.env.conflate != "" {
			newest[p.env.conflate] = rec.Offset
		}
	}
	// Runs of what is left out become one frame.
	run, end := 0, (*wire.Record)(nil)
	leave := func() bool {
		if run == 0 {
			return true
		}
		f := sock.Text(frame.Marshal(frame.Server{Type: frame.Skip, Topic: s.room.topic, N: run, Epoch: end.Epoch.String(), Offset: end.Offset}))
		if !s.conn.sock.Offer(f, lane) {
			return false
		}
		s.at, run = end.Position, 0
		return true
	}
	for _, rec := range records {
		p := d.prepareLocked(s.room, rec)
		old := p != nil && p.env.conflate != "" && newest[p.env.conflate] > rec.Offset && rec.Offset > s.at.Offset
		if run > 0 && (!old || end.Epoch != rec.Epoch) && !leave() {
			return false
		}
		if old {
			run, end = run+1, rec
			d.count.conflated.Add(1)
			continue
		}
		if s.mode == live && !d.showLocked(s, rec, p, lane) {
			return false
		}
	}
	return leave()
}

// ephemeralLocked delivers an ephemeral message unless the socket is full. With Conflate, the
// newest message of each key is delivered later.
func (d *delivery) ephemeralLocked(s *sub, p *prepared, lane sock.Lane) {
	if p == nil || s.mode != live && s.mode != behind || p.env.leavesOut(s.conn) {
		return
	}
	if s.missed == 0 && !s.conn.held && s.conn.sock.OfferOnce(&p.frame, lane) {
		d.count.delivered.Add(1)
		return
	}
	d.count.dropped.Add(1)
	if r := s.room; s.policy() == Conflate && p.env.conflate != "" {
		if s.missed == 0 {
			s.missed = r.ephemeral
		}
		d.wakeLocked(s)
	}
}

// keepLocked remembers an ephemeral message for those that cannot take it now.
func (d *delivery) keepLocked(r *room, rec *wire.Record, p *prepared) {
	if rec.Kind != wire.Ephemeral || r.opts.Slow != Conflate || p == nil || p.env.conflate == "" {
		return
	}
	if len(r.latest) >= latestKeys || r.latest == nil {
		r.latest = map[string]*latest{}
	}
	r.ephemeral++
	r.latest[p.env.conflate] = &latest{r.ephemeral, time.Now(), p}
}

// missedLocked delivers the newest missed ephemeral message of each key.
func (d *delivery) missedLocked(s *sub) {
	for from := s.missed; from != 0; {
		var next *latest
		for _, l := range s.room.latest {
			if l.number >= from && (next == nil || l.number < next.number) && time.Since(l.at) < latestAge {
				next = l
			}
		}
		if next == nil {
			s.missed = 0
			return
		}
		if !next.p.env.leavesOut(s.conn) {
			if !s.conn.sock.Offer(&next.p.frame, sock.Direct) {
				s.missed = next.number
				d.wakeLocked(s)
				return
			}
			d.count.delivered.Add(1)
		}
		from = next.number + 1
	}
}
