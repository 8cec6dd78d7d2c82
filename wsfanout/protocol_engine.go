package wsfanout

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// An engine is the state machine that orders and retains the messages of topics. It is a home.Node
// if the hubs replicate among themselves, and a brokerDriver with a Broker. It does not block: the
// methods are its inputs, and Take returns its outputs. The protocol lock guards it.
type engine interface {
	Attach(now time.Duration, id home.ClientID, topic string, c home.Cursor)
	Detach(now time.Duration, id home.ClientID, topic string)
	Since(topic string, at home.Position, buf []*home.Record) ([]*home.Record, bool)
	At(topic string) (home.Position, bool)
	Cancel(h home.Handle)
	Receive(now time.Duration, from string, messages []home.Message)
	SetView(now time.Duration, v home.View)
	Tick(now time.Duration)
	Paused(now, gap time.Duration)
	SetPeerSlow(now time.Duration, peer string, behind bool)
	Resync(now time.Duration, peer string)
	Drain(now time.Duration)
	MayLeave() bool
	Leave(now time.Duration)
	Take() home.Output
	LeaderOf(topic string) (string, bool)
	LeaderTerm(topic string) home.Term
	Settled() bool
	Stats() home.Stats
}

// An engineShard is the part of an engine that holds the topics of one shard, whose mutex guards
// it. After each input, the caller passes Output on and calls Reset.
type engineShard interface {
	Index() int
	Publish(now time.Duration, p home.Publish) (home.Handle, error)
	Output() *home.Output
	Reset()
	NeedsEviction() bool
}
