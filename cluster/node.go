package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/nines-go/nines/cluster/internal/inbox"
	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/transport"
	"github.com/nines-go/nines/internal/lifecycle"
)

// Node is the local running participant of a cluster. Its methods are safe for concurrent use.
type Node struct {
	cfg  Config
	log  *slog.Logger
	life lifecycle.Life

	inbox    *inbox.Inbox
	calls    *calls
	loopback *inbox.Credit
	relays   relays
	ring     *transport.Keyring
	hooks    *hookQueue
	protocol uint16                    // that is spoken at most
	quick    atomic.Pointer[link.Mesh] // mesh, while messages can be sent
	retain   int                       // bytes kept for each peer; 0 is the links' default
	pause    *pauseWatch
	judges   judges
	meetings meetings
	losses   losses
	sent     atomic.Uint64 // messages and answers given to links
	received atomic.Uint64 // that links brought
	events   events

	running    chan struct{} // closed when messages can be sent
	registered chan struct{} // closed when discovery knows this process
	settled    chan struct{} // closed with the first settled view
	ended      chan struct{} // closed when Run has stopped everything
	kick       chan struct{} // there is work for the worker
	again      chan struct{} // reach at once
	renew      chan struct{} // renew the discovery row at once
	wg         sync.WaitGroup
	runCtx     context.Context // ends with Run; set before running is closed
	discovery  chan struct{}   // one slot: calls of Discovery come one at a time
	wire       *transport.Transport
	mesh       *link.Mesh
	gossip     *memberlist.Memberlist
	names      *names

	view atomic.Pointer[[]string]

	mu       sync.Mutex
	id       string
	self     *membership.Info // replaced, never changed
	table    *membership.Table
	watchers map[*watcher]struct{}
	todo     map[string]struct{} // changed since the worker last looked
	tell     bool                // self changed since the peers were told
	paused   bool
	tried    bool          // everybody who was known of at the beginning
	gap      time.Duration // of a pause that was not logged yet
	peak     int           // the largest size of Alive so far
	trouble  error         // of discovery
	troubles [2]error      // of reading and of writing it
	rows     rows
	pongs    map[string]time.Time
	pinged   string // the last of the members whose datagrams were tried
	flags    map[string]flag
	addr     string
	warning  string // about the address
}

// New validates cfg and returns a Node that does nothing until Run. It reports all validation
// errors at once.
func New(cfg Config) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.NodeName == "" {
		cfg.NodeName, _ = os.Hostname()
	}
	if cfg.MaxMessage == 0 {
		cfg.MaxMessage = DefaultMaxMessage
	}
	if cfg.RetryInterval == 0 {
		cfg.RetryInterval = 2 * time.Second
	}
	cfg.RetryInterval = min(cfg.RetryInterval, maxRetry)
	if cfg.ForgetAfter == 0 {
		cfg.ForgetAfter = 10 * time.Minute
	}
	if cfg.Network == nil {
		cfg.Network = hostNetwork{}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	now := time.Now()
	n := &Node{
		cfg: cfg, protocol: protocol, id: newID(), ring: transport.NewKeyring(cfg.Keys),
		calls: newCalls(), loopback: inbox.NewCredit(), hooks: newHookQueue(),
		pause:   newPauseWatch(cfg.Profile.timings().pause, cfg.Network),
		running: make(chan struct{}), registered: make(chan struct{}), settled: make(chan struct{}), ended: make(chan struct{}),
		kick: make(chan struct{}, 1), again: make(chan struct{}, 1), renew: make(chan struct{}, 1), discovery: make(chan struct{}, 1),
		watchers: map[*watcher]struct{}{}, todo: map[string]struct{}{}, rows: newRows(), pongs: map[string]time.Time{}, flags: map[string]flag{},
		names: newNames(),
	}
	n.self = &membership.Info{
		ID: n.id, Name: cfg.NodeName, Version: cfg.Version, Schema: cfg.Schema, Started: now.UnixMilli(), Revision: 1,
		Zone: cfg.Zone, ServicePort: cfg.ServicePort, Keyless: len(cfg.Keys) == 0, Tags: map[string]string{},
	}
	n.table = membership.New(n.self, n.tableConfig(), now)
	n.inbox = inbox.New(inbox.Config{Respond: n.reply, ErrClosed: ErrClosed, ErrNoHandler: ErrNoHandler})
	n.log = cfg.Logger.With("node", cfg.NodeName)
	return n, nil
}

// ID returns the ID of this process, a UUID that sorts by start time. If this host's clock is
// behind, Run raises the ID once during start-up. It is fixed once Alive is not nil.
func (n *Node) ID() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.id
}

// Addr returns the advertised address as "IP:port". It is empty before Run has opened the port, and
// with Single.
func (n *Node) Addr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addr
}

// Alive returns the sorted IDs of the members in this node's view, including itself and members
// that are suspect or draining. It returns nil until the view has settled, and after Run has ended.
// The caller may modify the slice.
func (n *Node) Alive() []string {
	if v := n.view.Load(); v != nil {
		return slices.Clone(*v)
	}
	return nil
}

// Fate returns the state of a member as one of the Fate constants, or "" if it is unknown. The
// state is kept for 24 hours after the member has ended. Only "left" is final.
func (n *Node) Fate(id string) string { return n.peer(id).State }

// peer returns a copy of a member, or the zero value if the ID is unknown.
func (n *Node) peer(id string) membership.Member {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.table.Get(id)
}

// Zone returns the Config.Zone of a member, or "" if the member is unknown or has no zone.
func (n *Node) Zone(id string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if e := n.table.Get(id); e.Info != nil {
		return e.Info.Zone
	}
	return ""
}

// Tag returns the value of a member's tag, or "" if it is not set.
func (n *Node) Tag(id, key string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if id == n.id && key == TagPaused {
		n.lookLocked()
	}
	if e := n.table.Get(id); e.Info != nil {
		return e.Info.Tags[key]
	}
	return ""
}

// SetTag sets a tag of this node and sends it to all members. An empty value removes the tag. A
// node has at most 16 tags, with keys and values of at most 256 bytes. SetTag may be called before
// Run, so that peers know the tag when the node joins.
func (n *Node) SetTag(key, value string) error {
	if err := checkTag(key, value); err != nil {
		return err
	}
	select {
	case <-n.ended:
		return ErrClosed
	case <-n.life.Done():
		return ErrClosed
	default:
	}
	n.mu.Lock()
	if _, ok := n.self.Tags[key]; !ok && value != "" {
		count := len(n.self.Tags)
		if _, ok := n.self.Tags[TagPaused]; ok {
			count--
		}
		if count >= maxTags {
			n.mu.Unlock()
			return fmt.Errorf("cluster: tag %q would be the %dth; remove one with SetTag(key, \"\")", key, maxTags+1)
		}
	}
	if n.self.Tags[key] == value {
		n.mu.Unlock()
		return nil
	}
	n.changeSelfLocked(func(in *membership.Info) { setOrDelete(in.Tags, key, value) })
	n.mu.Unlock()
	n.notify()
	return nil
}

func setOrDelete(m map[string]string, key, value string) {
	if value == "" {
		delete(m, key)
	} else {
		m[key] = value
	}
}

// changeSelfLocked replaces what this process tells about itself, and has the worker tell it.
func (n *Node) changeSelfLocked(fn func(in *membership.Info)) {
	in := n.self.Clone()
	in.Revision++
	fn(in)
	n.self = in
	n.table.SetSelf(in)
	n.tell = true
	n.todo[n.id] = struct{}{}
	n.kickWorker()
}

// update changes the table, judges everybody, and tells those who asked. It never blocks on anything but the mutex.
func (n *Node) update(fn func(t *membership.Table, now time.Time)) {
	n.mu.Lock()
	n.lookLocked()
	now := time.Now()
	if fn != nil {
		fn(n.table, now)
	}
	returns := n.table.Returns()
	changed := n.table.Refresh(now)
	n.losses.absences.Add(n.table.Returns() - returns)
	for _, id := range changed {
		n.todo[id] = struct{}{}
		if id != n.id {
			n.adjustLinkLocked(id)
		}
	}
	if len(changed) > 0 {
		n.publishLocked()
	}
	n.mu.Unlock()
	if len(changed) > 0 {
		n.kickWorker()
		n.notify()
	}
}

func (n *Node) publishLocked() {
	select {
	case <-n.ended:
		n.view.Store(nil)
		return
	default:
	}
	if v := n.table.Alive(); v != nil {
		n.view.Store(&v)
		n.peak = max(n.peak, len(v))
	}
}

func (n *Node) kickWorker() {
	select {
	case n.kick <- struct{}{}:
	default:
	}
}

// watcher is one Notify.
type watcher struct{ c chan<- struct{} }

// Notify sends to c, without blocking, after each change of Alive, a Fate or a tag, until stop is
// called. With a buffer of one, changes may be coalesced but none is missed.
func (n *Node) Notify(c chan<- struct{}) (stop func()) {
	w := &watcher{c}
	n.mu.Lock()
	n.watchers[w] = struct{}{}
	n.mu.Unlock()
	return func() {
		n.mu.Lock()
		delete(n.watchers, w)
		n.mu.Unlock()
	}
}

func (n *Node) notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for w := range n.watchers {
		select {
		case w.c <- struct{}{}:
		default:
		}
	}
}

// settle makes the view known for the first time.
func (n *Node) settle() {
	n.mu.Lock()
	was := n.table.Settled()
	n.table.Settle()
	n.publishLocked()
	n.mu.Unlock()
	if !was {
		close(n.settled)
		n.notify()
	}
}

func (n *Node) isSettled() bool {
	select {
	case <-n.settled:
		return true
	default:
		return false
	}
}

// lookLocked notices a pause of this process before anything is concluded from what was not heard.
func (n *Node) lookLocked() {
	if gap := n.pause.look(); gap > 0 {
		n.pausedLocked(gap)
	}
}

func (n *Node) pausedLocked(gap time.Duration) {
	if !n.isRunning() {
		return
	}
	now := time.Now()
	n.table.Resume(now, n.timings().pause+time.Second)
	n.paused = true
	n.changeSelfLocked(func(in *membership.Info) { in.Tags[TagPaused] = now.UTC().Format(time.RFC3339Nano) })
	select {
	case n.again <- struct{}{}:
	default:
	}
	n.gap = gap // the tick logs it
}

// verified ends the time after a pause. pauses is how many there had been when what speaks for it was begun: a later one is not ended by it.
func (n *Node) verified(pauses int64) {
	n.mu.Lock()
	n.lookLocked()
	was := n.paused && n.pause.count.Load() == pauses
	if was {
		n.paused = false
		n.changeSelfLocked(func(in *membership.Info) { delete(in.Tags, TagPaused) })
	}
	n.mu.Unlock()
	if was {
		n.log.Info("acknowledged again after the pause")
		n.notify()
	}
}

func (n *Node) isRunning() bool {
	select {
	case <-n.running:
		return true
	default:
		return false
	}
}

func (n *Node) timings() timings { return n.cfg.Profile.timings() }

// spawn runs fn as one of Run's goroutines.
func (n *Node) spawn(fn func()) { n.wg.Go(fn) }
