package wsfanout

import (
	"context"
	crand "crypto/rand"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/lifecycle"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/sock"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A Hub serves this node's clients as an http.Handler and publishes messages to the clients of all
// nodes. It is safe for concurrent use.
type Hub struct {
	cfg   Config
	log   *slog.Logger
	life  lifecycle.Life
	start time.Time
	pool  *sock.Pool
	wg    sync.WaitGroup // all goroutines of Run but those of pool
	count counters

	delivery *delivery

	// mu guards the protocol. Each input is one critical section, which includes taking its output.
	// The lock order is delivery.exec, the exec of delivery's shards, mu, and then the locks of
	// queues, peers and sockets. Nothing blocks and no application code runs under any of them.
	mu        shards
	id        string     // of this process: known when the transport has had its look around
	node      engine     // nil until then
	mesh      *home.Node // node, unless there is a Broker
	broker    brokered
	ready     chan struct{}
	last      time.Duration
	pausedAt  time.Duration
	everInput bool
	peers     map[string]*peer
	peersMu   sync.Mutex      // also guards peers among the holders of single shards
	ctx       context.Context // of Run; nil before
	settled   bool            // the first view has been complete
	settledAt time.Duration
	lastAlive []string // of the transport
	ended     bool     // nothing more is taken
	revoked   revocations
	doubt     doubt
	whole     bool          // Check has found a home for every partition once
	homeless  time.Duration // since when it finds partitions without one; 0: it does not

	handlers sync.WaitGroup // ServeHTTP calls with a socket
	open     atomic.Int64   // sockets, those in the handshake included
	accept   atomic.Bool    // Run has begun and no Shutdown; changed with mu held
	// partitions is 0 for the protocol's 1,024; tests have fewer.
	partitions int
	// peerBehind is the constant of that name; tests send less.
	peerBehind int
	// wire is the newest frame format; tests use older ones.
	wire     wire.Version
	places   places
	takeover sync.Map // "user\x00client" → *Conn

	calls      sync.Pool // of *syncCall
	readers    sync.Map  // home.ClientID → chan *home.Answer
	lastReader atomic.Uint64

	refusals    refusalLimiter
	heldRequest atomic.Bool // ServeHTTP has logged that it keeps requests open
}

type counters struct {
	published, acked, delivered, gaps, resumed, fresh, behind, refused, conflated, dropped atomic.Uint64
}

// New validates the configuration and returns a Hub that does nothing until Run is called.
func New(cfg Config) (*Hub, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg.fill()
	h := &Hub{
		cfg: cfg, log: cfg.Logger, start: time.Now(),
		peers: map[string]*peer{}, wire: wire.V2,
		peerBehind: peerBehind, ready: make(chan struct{}),
	}
	for i := range h.mu {
		s := &h.mu[i]
		s.waiting, s.epochs, s.peers = map[home.Handle]*publishing{}, map[home.Term]string{}, map[string]*peer{}
	}
	h.pool = sock.NewPool(sock.Config{
		MaxPending: maxPending, HighWater: highWater, Compress: cfg.Compress, ReadLimit: cfg.MaxFrame, PingInterval: cfg.PingInterval,
		Ping: sock.Text(frame.Marshal(frame.Server{Type: frame.Ping})),
	})
	h.delivery = newDelivery(h, &h.cfg, &h.count, h.life.Done())
	return h, nil
}

// now is monotonic; only differences count.
func (h *Hub) now() time.Duration { return time.Since(h.start) }

// input runs fn, which gives the node input, and carries out what the node asks for.
func (h *Hub) input(fn func()) {
	h.mu.Lock()
	h.lockedInput(fn)
	h.mu.Unlock()
	h.delivery.flush()
}

func (h *Hub) lockedInput(fn func()) {
	now := h.now()
	if h.ctx != nil && h.everInput && now-h.last > pauseAfter {
		h.pausedAt = now
		h.node.Paused(now, now-h.last)
		h.log.Warn("process was paused", "for", now-h.last)
		h.pausedLocked()
	}
	if h.ctx != nil {
		h.last, h.everInput = now, true
	}
	fn()
	out := h.node.Take()
	for _, f := range out.Frames {
		if p := h.peerLocked(f.To); f.Bulk {
			p.pushBulk(f.Messages)
		} else {
			p.push(f.Messages, nil)
		}
	}
	for i := range out.Acks {
		h.ackLocked(h.shardOf(out.Acks[i].Topic), &out.Acks[i])
	}
	for _, e := range out.Events {
		h.eventLocked(e)
	}
	h.asksLocked()
}

// begin waits until the transport knows who this process is, and makes the node.
func (h *Hub) begin(ctx context.Context, changed <-chan struct{}) (bool, error) {
	protocol := home.Config{
		MinCopies: h.cfg.MinCopies, MinMembers: h.cfg.MinMembers, Partitions: h.partitions, Shards: shardCount,
		NodeBytes: int(min(h.cfg.MaxMemory, math.MaxInt)),
		OnlyV1:    func(id string) bool { return h.peerLocked(id).version() == wire.V1 },
	}
	if t := h.cfg.Transport; t == nil {
		protocol.ID = "solo-" + crand.Text()[:12]
		protocol.SoloDelay, protocol.Retry = time.Nanosecond, tickInterval/2 // there is nobody to wait for
	} else {
		poll := time.NewTicker(tickInterval)
		defer poll.Stop()
		for t.Alive() == nil {
			select {
			case <-ctx.Done():
				return false, nil
			case <-h.life.Stopping():
				return false, nil
			case <-changed:
			case <-poll.C:
			}
		}
		protocol.ID = t.ID()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.id = protocol.ID
	if b := h.cfg.Broker; b != nil {
		h.broker = newBrokered(h.id, b, h.cfg.MaxMemory)
		h.node = h.broker.node
	} else {
		node, err := home.New(protocol)
		if err != nil {
			return false, fmt.Errorf("wsfanout: %w", err)
		}
		h.node, h.mesh = node, node
		for i := range h.mu {
			h.mu[i].mesh = node.Shard(i)
		}
	}
	if h.cfg.Node == "" {
		h.cfg.Node = h.id
	}
	close(h.ready)
	return true, nil
}

func (h *Hub) setAccept(on bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.accept.Store(on)
}

// spawn runs fn as a goroutine of Run, unless that is over.
func (h *Hub) spawn(fn func(ctx context.Context)) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.spawnLocked(fn)
}

func (h *Hub) spawnLocked(fn func(ctx context.Context)) bool {
	ctx := h.ctx
	if ctx == nil || ctx.Err() != nil {
		return false
	}
	h.wg.Go(func() { fn(ctx) })
	return true
}

// closed reports whether the hub has stopped, or will never run. While it drains it still publishes.
func (h *Hub) closed() bool {
	select {
	case <-h.life.Done():
		return true
	default:
		return false
	}
}

// watch gives the node time and views.
func (h *Hub) watch(ctx context.Context, changed <-chan struct{}) {
	t := time.NewTicker(tickInterval)
	defer t.Stop()
	slow := time.NewTicker(time.Minute)
	defer slow.Stop()
	var evicted uint64
	defer h.failPublishes()
	h.look()
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			h.look()
		case <-t.C:
			h.greet()
			h.input(func() { h.node.Tick(h.now()) })
			h.delivery.track(func(t *presence.Tracker) { t.Tick(time.Now()) })
			h.doubtTick()
		case <-slow.C:
			h.delivery.do(func() { h.delivery.prepared = preparedFrames{} })
			if n := h.Stats().EvictedIDs; n > evicted {
				h.log.Warn("publish IDs were forgotten early, so a retry may appear twice; raise Config.MaxMemory", "ids", n-evicted)
				evicted = n
			}
		}
	}
}

// Home returns the ID of the node that leads the topic, or "" if this node knows of none.
func (h *Hub) Home(topic string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node == nil {
		return ""
	}
	id, _ := h.node.HomeOf(topic)
	return id
}

// Stats holds current sizes, and counters since New.
type Stats struct {
	Settled bool // this node has finished failover and re-replication, so another node may stop
	Homes   int  // partitions (of 1,024) that this node leads
	Solo    int  // of those, without a second copy
	Orphans int  // partitions for which this node knows no leader

	Conns  int // open connections
	Topics int // topics with subscribers on this node
	Users  int // users with connections on this node

	Published  uint64 // messages accepted by Publish, PublishAsync and PublishBatch
	Acked      uint64 // of those, acknowledged
	Publishing int    // of those, in flight
	Delivered  uint64 // messages queued for connections
	Fresh      uint64 // subscriptions that began without a cursor
	Resumed    uint64 // subscriptions that resumed without a gap
	Gaps       uint64 // gaps reported to clients
	Behind     uint64 // connections closed because they read too slowly
	Conflated  uint64 // messages replaced by a newer one with the same ConflateKey
	Compressed uint64 // frames compressed, each counted once
	Dropped    uint64 // ephemeral messages dropped because a connection was full
	Refused    uint64 // connections refused because of a limit or a failure of authentication

	RingBytes  int    // memory of retained messages, topics and publish IDs, which Config.MaxMemory limits
	TopicBytes int    // of that, the topics themselves
	IDBytes    int    // of that, publish IDs
	EvictedIDs uint64 // publish IDs that were forgotten before five minutes to stay within MaxMemory

	Asked   uint64 // subscription requests that this node sent to leaders
	Terms   uint64 // times that this node became the leader of a partition or changed its replica
	Epochs  uint64 // of those, with a new epoch
	Repairs uint64 // subscriptions renewed because a message from a peer was missing
}

// Stats returns a snapshot. It may be called at any time.
func (h *Hub) Stats() Stats {
	s := Stats{
		Conns:     int(h.open.Load()),
		Published: h.count.published.Load(), Acked: h.count.acked.Load(), Delivered: h.count.delivered.Load(),
		Fresh: h.count.fresh.Load(), Resumed: h.count.resumed.Load(), Gaps: h.count.gaps.Load(),
		Behind: h.count.behind.Load(), Refused: h.count.refused.Load(),
		Conflated: h.count.conflated.Load(), Dropped: h.count.dropped.Load(), Compressed: h.pool.Deflations(),
	}
	h.delivery.with(func() { s.Topics, s.Users = len(h.delivery.rooms), len(h.delivery.users) })
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node == nil {
		return s
	}
	n := h.node.Stats()
	s.Settled, s.Homes, s.Solo, s.Orphans = h.node.Settled(), n.Homed, n.Solo, n.Leaderless
	s.Publishing, s.RingBytes, s.Terms, s.Epochs, s.Repairs = n.Publishing, n.RingBytes, n.Terms, n.Epochs, n.Repairs
	s.Asked, s.TopicBytes, s.IDBytes, s.EvictedIDs = n.Asked, n.TopicBytes, n.IDBytes, n.EvictedIDs
	s.RingBytes += n.TopicBytes + n.IDBytes
	return s
}

// takeOverLimit is how long partitions may lack a leader before a node reports that it is not ready.
const takeOverLimit = 30 * time.Second

// Check returns nil if this node is serving. Its errors include a remedy. During a failover the
// error is only a warning, because all nodes report it at once and a proxy must not drop them all.
func (h *Hub) Check(ctx context.Context) error {
	if h.life.Closed() {
		return ErrClosed
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.ctx == nil:
		return &checkError{text: "hub is not running", remedy: "call Run"}
	case h.node == nil:
		return &checkError{text: "membership has not settled", remedy: "run the transport's node and check its status"}
	case h.pausedAt != 0 && h.now()-h.pausedAt < 2*time.Second:
		return &checkError{text: "process was paused a moment ago", remedy: "wait; if it happens again, look for swapping or a throttled CPU"}
	}
	if b := h.broker.node; b != nil && b.Err() != nil {
		return &checkError{text: "the broker is failing: " + b.Err().Error(), remedy: "check that its servers are running and reachable from this node"}
	}
	n := h.node.Stats().Leaderless
	switch {
	case n == 0:
		h.whole, h.homeless = true, 0
	case h.homeless == 0:
		h.homeless = h.now()
	}
	if n > 0 {
		return &checkError{
			text: fmt.Sprintf("%d of 1024 partitions have no leader", n), remedy: "wait for the failover; if it takes long, check the membership",
			warning: h.whole && h.now()-h.homeless < takeOverLimit,
		}
	}
	if n := h.node.Stats().Solo; n > 0 && len(h.viewLocked().Alive) > 1 {
		return &checkError{text: fmt.Sprintf("%d partitions have one copy", n), remedy: "wait until they are copied before another node stops", warning: true}
	}
	return nil
}

type checkError struct {
	text, remedy string
	warning      bool
}

func (e *checkError) Error() string  { return "wsfanout: " + e.text }
func (e *checkError) Remedy() string { return e.remedy }
func (e *checkError) Warning() bool  { return e.warning }
