package wsfanout

import (
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/delivery"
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
	// 4008 and the client gets a gap when it resumes. With an outbox, messages have not expired
	// while its table has them; see TopicOptions.MaxLag. This is the default.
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
	//
	// With a Broker, its own retention replaces the defaults. Package redisbroker also applies the
	// values that are set here, but always keeps the newest message. Other brokers ignore them.
	MaxAge   time.Duration
	MaxBytes int

	// MaxLag limits how far a client may fall behind. Once the next message for it has waited that
	// long on its node, the client skips to the topic's end and gets an unfilled gap with the reason
	// "slow". A minute suits pages that reload their state after a gap. The default, 0, is no limit.
	//
	// The gap can be late by two seconds plus a sixteenth of MaxLag. It follows the frames that are
	// already queued, and the whole fill of an earlier gap. MaxLag does not apply to Hub.Subscribe.
	MaxLag time.Duration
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
	if o.MaxLag != 0 && o.MaxLag < time.Millisecond {
		errs = append(errs, fmt.Errorf("TopicOptions.MaxLag is %v: give a duration such as time.Minute, or 0 for no limit", o.MaxLag))
	}
	return errors.Join(errs...)
}

// optionsOf calls Config.Topic. New cannot check the results in advance, so an invalid limit is
// logged here and replaced with zero, which means the default.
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
		if o.MaxLag < time.Millisecond {
			o.MaxLag = 0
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

func (o TopicOptions) forDelivery() delivery.Options {
	return delivery.Options{
		Slow:   delivery.SlowPolicy(o.Slow),
		MaxLag: o.MaxLag,
		Told:   o.Presence == Told,
		Hidden: o.Presence == Hidden,
	}
}
