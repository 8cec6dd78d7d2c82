package delivery

import (
	"cmp"
	"slices"
	"time"
)

// A subscriber's lag is how long the oldest message that it lacks has waited on this node. Records
// carry no time, so the topic's end is sampled while the subscriber is behind. The result is never
// too high: a client that is always a little behind keeps a small lag.

const (
	lagInterval        = time.Second      // between two measurements
	lagSamples         = 16               // about how many samples a subscriber holds
	notableLag         = 10 * time.Second // from this lag on, a client counts as lagging
	lagWarningInterval = time.Hour
)

// A lagSample says that the topic had reached an offset at a time.
type lagSample struct {
	at     time.Time
	offset uint64
}

// trackLag lists a client's subscriber for MeasureLag. It needs only the topic's shard.
func (s *Subscriber) trackLag() {
	if s.lagTracked || s.conn.InProcess {
		return
	}
	s.lagTracked = true
	s.topic.shard.behind = append(s.topic.shard.behind, s)
}

// MeasureLag updates the lag of the subscribers that are behind, and reports the lagging clients.
// One goroutine must call it at least once in lagInterval.
func (d *Delivery) MeasureLag() {
	if time.Since(d.lagMeasuredAt) < lagInterval {
		return
	}

	var clients int
	var topic string
	d.WithLock(func() { clients, topic = d.measureLagLocked() })
	d.Count.Lagging.Store(int64(clients))

	if clients > 0 && time.Since(d.lagWarnedAt) >= lagWarningInterval {
		d.lagWarnedAt = time.Now()
		d.log.Warn("clients lag behind their topics; TopicOptions.MaxLag sets when they skip ahead",
			"clients", clients, "topic", topic)
	}
}

// measureLagLocked returns the number of lagging clients, and the topic of one of them.
func (d *Delivery) measureLagLocked() (clients int, topic string) {
	d.lagMeasuredAt = time.Now()
	lagging := map[*Client]bool{}

	for i := range d.shards {
		shard := &d.shards[i]
		behind := shard.behind
		shard.behind = nil

		for _, s := range behind {
			if d.attached[s.id] != s || s.state == stateLive {
				s.lagTracked = false
				s.lag = nil
				continue
			}

			shard.behind = append(shard.behind, s)
			d.sampleLagLocked(s)
			if d.lagLocked(s) >= min(notableLag, s.lagHorizon()) {
				lagging[s.conn] = true
				topic = s.topic.name
			}
		}
	}
	return len(lagging), topic
}

// lagHorizon returns the lag above which the exact value does not matter.
func (s *Subscriber) lagHorizon() time.Duration { return cmp.Or(s.topic.opts.MaxLag, notableLag) }

// sampleLagLocked notes the topic's current end for a subscriber that is behind. It keeps about
// lagSamples samples, spread over the lagHorizon.
func (d *Delivery) sampleLagLocked(s *Subscriber) {
	if s.conn.Paused() { // The hub withholds the messages, and the client may catch up at once.
		s.lag = nil
		return
	}

	now := d.lagMeasuredAt
	horizon := s.lagHorizon()
	if len(s.lag) > 1 && now.Sub(s.lag[1].at) >= horizon {
		s.lag = slices.Delete(s.lag, 0, 1)
	}

	due := len(s.lag) == 0 || now.Sub(s.lag[len(s.lag)-1].at) >= horizon/lagSamples
	if !due || s.state == stateAttaching {
		return
	}
	if end, ok := d.up.Position(s.topic.name); ok {
		s.lag = append(s.lag, lagSample{now, end.Offset})
	}
}

// lagLocked forgets the samples that a subscriber has passed, and returns its lag as of the last
// measurement.
func (d *Delivery) lagLocked(s *Subscriber) time.Duration {
	if len(s.fills) == 0 { // Until then, the position is ahead of what the client has.
		reached := max(s.pos.Offset, s.filled.highestOffset())
		s.lag = slices.DeleteFunc(s.lag, func(l lagSample) bool { return l.offset <= reached })
	}

	if len(s.lag) == 0 {
		return 0
	}
	return d.lagMeasuredAt.Sub(s.lag[0].at)
}

// limitLagLocked moves a subscriber to the topic's end if its lag has reached MaxLag, and reports
// whether it did. No fill may be pending, because clients count the frames that a gap announces.
func (d *Delivery) limitLagLocked(s *Subscriber) bool {
	limit := s.topic.opts.MaxLag
	if limit == 0 || d.lagLocked(s) < limit {
		return false
	}
	if _, ok := d.up.Position(s.topic.name); !ok {
		return false
	}

	s.lag = nil
	s.page = nil
	s.replay = false
	d.dropGapLocked(s)

	if s.conn.Translated {
		s.skippedTo = s.pos.Offset
	}
	return true
}
