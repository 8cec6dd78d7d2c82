package relay

import (
	"errors"
	"hash/fnv"
	"maps"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
)

// A Config configures a Node. ID is required. Any other field that is zero gets its default.
type Config struct {
	ID        string        // identifies this process
	Copies    int           // the broker's copies of each entry, for Ack.Copies; default 1
	RingBytes int           // limits the records cached for one topic; default 1 MiB
	RingAge   time.Duration // how long a record is cached; default 5 minutes
	NodeBytes int           // above this total, a topic that grows is halved; default 256 MiB
	Taken     *atomic.Int64 // the part of NodeBytes that the caller uses; may be nil
	Linger    time.Duration // how long a feed stays open without clients; default 10 s
	Retry     time.Duration // the backoff after a failed request; default 200 ms
	Uncertain time.Duration // the timeout of a publish; default 30 s

	// Sequenced says that the broker assigns positions; see sequenced.go.
	Sequenced bool

	// Shards is the number of groups of topics that can run concurrently, and ShardOf returns the
	// group of a topic. By default all topics are in one.
	Shards  int
	ShardOf func(topic string) int

	// Withheld reports whether a record with this data may be kept from some subscribers. Nil
	// means that every record may be.
	Withheld func(data []byte) bool
}

func (c *Config) budget() int { return home.Budget(c.NodeBytes, c.Taken) }

func (c *Config) setDefaults() {
	if c.ShardOf == nil {
		c.ShardOf = func(string) int { return 0 }
	}
	setDefault(&c.Shards, 1)
	setDefault(&c.Copies, 1)
	setDefault(&c.RingBytes, 1<<20)
	setDefault(&c.RingAge, 5*time.Minute)
	setDefault(&c.NodeBytes, 256<<20)
	setDefault(&c.Linger, 10*time.Second)
	setDefault(&c.Retry, 200*time.Millisecond)
	setDefault(&c.Uncertain, 30*time.Second)
}

func setDefault[T comparable](p *T, v T) {
	var zero T
	if *p == zero {
		*p = v
	}
}

// An Entry is an encoded record in the broker.
type Entry struct {
	Number uint64 // increases across all topics; 0 for an ephemeral message
	Data   []byte
}

// A Log is the result of reading a topic from the broker. Its fields describe one moment.
type Log struct {
	ID string // identifies the broker's store; changes when the store is replaced
	// Oldest is the number of the store's oldest entry in any topic, or of the next entry if the
	// store is empty.
	Oldest  uint64
	Newest  uint64 // the number of the newest entry that the store has ever had
	Entries []Entry
}

// ErrMoved means that an append was refused, because another entry is the log's last or the store
// has been replaced.
var ErrMoved = errors.New("relay: another entry is the last")

// A Kind is the operation of a request to the broker.
type Kind uint8

const (
	Open   Kind = iota // start passing the topic's new entries to Shard.Entry
	Close              // undo Open; has no response
	Read               // return all entries with a number above After
	Tail               // return the last entry
	Append             // append a nonempty prefix of Batch after entry After (0: none) in store Log
	// send Data to the topic's current subscribers without storing it; has no response
	Send
	Listen // start passing the messages of TurnTopic to Shard.Turn
	Pause  // call Shard.HandleResponse after Delay
)

// A Request is a request to the broker. Its response goes to the shard that made it.
type Request struct {
	Kind   Kind
	Topic  string
	After  uint64
	Log    string
	Data   []byte
	Batch  Batch
	Urgent bool // Tail only: a publish is waiting, so it must not queue behind other reads
	Delay  time.Duration
	Span   *hint.Span // Read and Tail; may be nil

	callback func(*Result) // nil if there is no response
}

// A Batch holds consecutive entries of one topic and their publish IDs.
type Batch struct {
	IDs    []string
	Data   [][]byte
	IDTTL  time.Duration // with Config.Sequenced, how long the broker must remember IDs
	Limits hint.Limits   // with Config.Sequenced
}

// A Result is the broker's response to a request.
type Result struct {
	Log       Log         // Read and Tail
	Count     int         // Append: how many entries of the batch the log now has
	Entry     Entry       // Append: the number of the last of them; with Duplicate, also the stored data
	Duplicate bool        // Append: the log already had the first ID, and Count is 1
	Limits    hint.Limits // Open with Config.Sequenced: those of the topic
	Err       error

	Positions []home.Position // Append with Config.Sequenced: one for each entry of the batch
	Repeats   hint.Repeats    // the same: the entries whose IDs the broker knew
}

// A Node is one hub's state for all topics, which it divides among shards. The hub serializes calls
// to it, and calls no method of a Shard meanwhile. The exceptions are Shard, ShardOf and
// ShardOfTurn, which may be called at any time, and At and Since, which count as methods of the
// topic's shard.
//
// The now arguments are readings of a monotonic clock, of which only differences matter. A Node has
// the methods of home.Node so that the hub can use either.
type Node struct {
	cfg     Config
	shards  []Shard
	members map[string]uint64    // the hubs in the view, with their value in joins
	joins   map[string]uint64    // how often each hub has entered the view
	leaders map[string]home.Term // caches LeaderTerm for these members

	// All shards change these fields.
	health   brokerHealth
	listenAt atomic.Int64 // when Listen may be requested; the maximum once it has been
	bytes    atomic.Int64 // the size of all rings, so that one topic may use any part
}

// New returns a Node.
func New(cfg Config) *Node {
	cfg.setDefaults()
	n := &Node{
		cfg:     cfg,
		shards:  make([]Shard, cfg.Shards),
		members: map[string]uint64{},
		joins:   map[string]uint64{},
	}

	for i := range n.shards {
		n.shards[i] = Shard{
			node:       n,
			cfg:        &n.cfg,
			index:      i,
			lastHandle: home.Handle(i),
			topics:     map[string]*topic{},
			byHandle:   map[home.Handle]*publish{},
		}
	}
	return n
}

// Shard returns the shard with an index.
func (n *Node) Shard(index int) *Shard { return &n.shards[index] }

// ShardOf returns the shard of a topic.
func (n *Node) ShardOf(topic string) *Shard { return &n.shards[n.cfg.ShardOf(topic)] }

// Take returns the acknowledgements and events of all shards since the last Take.
func (n *Node) Take() (o home.Output) {
	for i := range n.shards {
		s := &n.shards[i]
		o.Acks = append(o.Acks, s.out.Acks...)
		o.Events = append(o.Events, s.out.Events...)
		s.Reset()
	}
	return o
}

// Err returns the error of the broker's latest response, or nil if that succeeded.
func (n *Node) Err() error {
	if f := n.health.failure.Load(); f != nil {
		return f.err
	}
	return nil
}

// Tick runs retries and timeouts, and trims old records.
func (n *Node) Tick(now time.Duration) {
	for i := range n.shards {
		n.shards[i].tick(now)
	}
	n.health.probe(&n.shards[0])
}

// Paused reports that this process did not run for a while. The broker may have dropped entries for
// it meanwhile, so every topic is read again.
func (n *Node) Paused(now, _ time.Duration) {
	for i := range n.shards {
		s := &n.shards[i]
		s.advanceClock(now)
		for _, t := range s.topics {
			t.recheck()
		}
	}
}

// SetView passes the membership to the Node, which needs it only for LeaderTerm.
func (n *Node) SetView(_ time.Duration, v home.View) {
	members := map[string]uint64{}
	for _, id := range v.Alive {
		members[id] = n.members[id]
		if members[id] == 0 {
			n.joins[id]++
			members[id] = n.joins[id]
		}
	}

	if !maps.Equal(n.members, members) {
		n.members = members
		n.leaders = map[string]home.Term{}
	}
}

// LeaderTerm returns the hub that tracks the presence of a topic, chosen by rendezvous hashing. The
// term's number changes whenever that hub rejoins the view.
func (n *Node) LeaderTerm(topic string) home.Term {
	best, ok := n.leaders[topic]
	if ok {
		return best
	}

	var bestWeight uint64
	for id, times := range n.members {
		h := fnv.New64a()
		h.Write([]byte(id))
		h.Write([]byte{0})
		h.Write([]byte(topic))
		if w := h.Sum64(); best.Node == "" || w > bestWeight || (w == bestWeight && id > best.Node) {
			best = home.Term{N: times, Node: id}
			bestWeight = w
		}
	}

	// After a change of the members, presence looks up all its topics repeatedly while delivery
	// waits, so the result is cached.
	if len(n.members) >= minMembersToCache {
		if len(n.leaders) >= maxCachedLeaders {
			clear(n.leaders)
		}
		n.leaders[topic] = best
	}
	return best
}

// Limits of the cache of LeaderTerm.
const (
	minMembersToCache = 8
	maxCachedLeaders  = 1 << 18
)

// LeaderOf always reports false, because no hub assigns a topic's positions alone.
func (n *Node) LeaderOf(string) (string, bool) { return "", false }

// Receive ignores messages from hubs that run without a broker.
func (n *Node) Receive(time.Duration, string, []home.Message) {}

// SetPeerSlow does nothing, because no records are sent to other hubs.
func (n *Node) SetPeerSlow(time.Duration, string, bool) {}

// Drain does nothing, because there is nothing to hand over.
func (n *Node) Drain(time.Duration) {}

// MayLeave reports whether all publishes have ended.
func (n *Node) MayLeave() bool {
	for i := range n.shards {
		if len(n.shards[i].byHandle) > 0 {
			return false
		}
	}
	return true
}

// Leave does nothing, because other hubs need no notice.
func (n *Node) Leave(time.Duration) {}

// Settled reports whether the broker's latest response was a success and no client is waiting for
// an Answer.
func (n *Node) Settled() bool { return n.Err() == nil && n.Stats().Waiting == 0 }

// Stats returns counters and sizes.
func (n *Node) Stats() home.Stats {
	total := home.Stats{RingBytes: int(n.bytes.Load())}
	for i := range n.shards {
		n.shards[i].addTo(&total)
	}
	return total
}

// Resync does nothing, because records travel through the broker and not between hubs.
func (n *Node) Resync(time.Duration, string) {}
