package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster/internal/control"
	"github.com/nines-go/nines/cluster/internal/hostaddr"
	"github.com/nines-go/nines/cluster/internal/slack"
)

const (
	// urgentWindow is how long after its last sign of life a failed member is dialed at
	// urgentInterval.
	urgentWindow = time.Minute
	// urgentInterval limits the time between rounds while dialer.urgent is set.
	urgentInterval = 800 * time.Millisecond
	// startupInterval limits the time between rounds until the view has settled, while a new node
	// searches for its first peer, and after a pause.
	startupInterval = 100 * time.Millisecond
	// maxAttemptsPerTarget limits the concurrent attempts for one target. It is above 1 so that an
	// attempt that hangs in a partition does not delay the next.
	maxAttemptsPerTarget = 3
	// maxAttempts limits the concurrent attempts for all targets together.
	maxAttempts = 48
	// An attempt that has connected gets handshakeTimeoutFactor dial timeouts before another one
	// starts beside it.
	handshakeTimeoutFactor = 3
	// An attempt times out after attemptTimeoutFactor dial timeouts.
	attemptTimeoutFactor = 5
	// minAttemptSpacing is the least time between the starts of two attempts for one target.
	minAttemptSpacing = 40 * time.Millisecond
	// seedRefreshInterval is how often discovery is read while every target is accounted for.
	seedRefreshInterval = 5 * time.Second
	// seedPollInterval is how often discovery is read otherwise.
	seedPollInterval = time.Second
)

// dialer looks for members in discovery and at the addresses of failed members, because gossip
// alone does not merge a split. It works in rounds: each round selects the targets and starts an
// attempt to join each of them. Attempts overlap, since one that began during a partition may hang
// after it.
//
// The results also drive the node's readiness (see updateReadiness):
//
//   - The view settles when every target has failed or has this node as a member; see firstView.
//   - The node stops reporting CodeStarting when every target has been tried.
//   - After a pause, the node recovers when a target confirms that it is still a member.
//
// Only the goroutine of loop uses the fields, apart from the channels and the atomic fields of
// targetState.
type dialer struct {
	cfg      *Config
	run      *runState
	roster   *roster
	registry *registry
	joiner   *joiner

	results chan attemptResult
	reads   chan seedRead

	first        firstView
	started      time.Time
	entries      []Entry // the result of the last successful read of discovery
	haveEntries  bool    // a read has succeeded
	readInFlight bool
	lastRead     time.Time

	targets  []target
	pauses   int64                   // the pause count when the targets were selected
	urgent   bool                    // a member failed recently, or is linked but missing from gossip
	states   map[string]*targetState // by target.key
	inFlight int
	lastSeq  uint64
}

// target is an address at which the dialer may find a process to join.
type target struct {
	key    string // "host:port", where host may be a name
	addr   string // "IP:port"; empty if the host must be resolved first
	entry  *Entry // the entry of discovery; nil if the address comes from the member table
	altKey string // the key of the entry's other possible address, if it names no port
}

// targetState tracks the attempts for one target.
type targetState struct {
	inFlight  int
	started   time.Time
	connected atomic.Bool               // the newest attempt has established its TCP connection
	responded atomic.Pointer[time.Time] // when a process without a port last responded
	lastSeq   uint64                    // the sequence number of last
	last      *attemptResult            // the result of the newest attempt that has finished
}

// attemptResult is the outcome of one attempt to join a target.
type attemptResult struct {
	target target
	seq    uint64
	pauses int64 // the pause count when the attempt began; a later pause voids the result
	known  bool  // the target has this node as a member
	err    error
}

// seedRead is the result of one read of discovery.
type seedRead struct {
	entries []Entry
	err     error
}

// loop runs the dialer until the node stops.
func (d *dialer) loop(ctx context.Context) {
	// Reading only after registering ensures that, of two nodes that start together, the later one
	// finds the other's entry.
	d.awaitRegistration(ctx)
	if ctx.Err() != nil {
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d.started = time.Now()
	d.states = map[string]*targetState{}
	d.results = make(chan attemptResult)
	d.reads = make(chan seedRead)
	d.refreshSeeds(ctx)

	next := time.NewTimer(d.nextInterval())
	defer next.Stop()
	poll := time.NewTicker(seedPollInterval)
	defer poll.Stop()

	due := time.After(time.Until(d.first.due))
	for {
		startRound := true
		select {
		case <-ctx.Done():
			return
		case <-d.run.life.Stopping():
			return
		case read := <-d.reads:
			d.readInFlight = false
			if read.err == nil {
				d.entries = read.entries
				d.haveEntries = true
			}
		case res := <-d.results:
			d.finishAttempt(res)
			startRound = false
		case <-due:
			startRound = false
		case <-d.roster.dialNow:
		case <-next.C:
			if !d.roster.isSettled() {
				d.refreshSeeds(ctx)
			}
			next.Reset(d.nextInterval())
		case <-poll.C:
			d.refreshSeeds(ctx)
			startRound = false
		}

		if startRound {
			d.startRound(ctx)
		}
		d.updateReadiness()
	}
}

// nextInterval returns the time until the next round, with jitter.
func (d *dialer) nextInterval() time.Duration {
	interval := d.cfg.RetryInterval
	searching := false
	d.roster.withControl(func(m *control.Machine) { searching = m.Searching() })

	switch {
	case searching || !d.roster.isSettled() || d.roster.isPaused():
		interval = min(interval, startupInterval)
	case d.urgent:
		interval = min(interval, urgentInterval)
	}
	return interval/2 + rand.N(interval/2+1)
}

// refreshSeeds starts a read of discovery if one is due. The read has its own goroutine, so a
// database that hangs does not block the dialer. While rows are contested, refreshSeeds also has
// this node's row renewed.
func (d *dialer) refreshSeeds(ctx context.Context) {
	var contested bool
	d.roster.withControl(func(m *control.Machine) { contested = d.roster.isSettled() && m.RowsContested(time.Now()) })
	if contested {
		d.registry.renewNow.wake()
	}

	isSearching := contested || !d.roster.isSettled() || !d.allAccountedFor()
	due := isSearching || d.registry.failure() != nil ||
		time.Since(d.lastRead) > seedRefreshInterval-seedPollInterval/2
	if d.readInFlight || !due {
		return
	}

	d.readInFlight = true
	d.lastRead = time.Now()
	d.run.spawn(func() {
		var read seedRead
		read.entries, read.err = d.registry.read(ctx)
		select {
		case d.reads <- read:
		case <-ctx.Done():
		}
	})
}

// startRound selects the targets and starts an attempt for each one that is below its limits,
// beginning with those that have waited longest.
func (d *dialer) startRound(ctx context.Context) {
	pauses := d.roster.pauseCount()
	pausedSince := pauses != d.pauses // Attempts from before a pause must not delay new ones.
	d.pauses = pauses
	d.targets, d.urgent = d.dialTargets(d.entries)

	current := make(map[string]bool, len(d.targets))
	for _, t := range d.targets {
		current[t.key] = true
		if d.states[t.key] == nil {
			d.states[t.key] = &targetState{}
		}
	}
	for key, t := range d.states {
		if !current[key] && t.inFlight == 0 {
			delete(d.states, key)
		}
	}

	d.roster.withControl(func(m *control.Machine) { m.SetTargets(current) })
	slices.SortStableFunc(d.targets, func(a, b target) int {
		return d.states[a.key].started.Compare(d.states[b.key].started)
	})
	now := time.Now()
	for _, t := range d.targets {
		state := d.states[t.key]
		if d.inFlight >= maxAttempts {
			return
		}
		if state.inFlight >= maxAttemptsPerTarget || now.Sub(state.started) < minAttemptSpacing {
			continue
		}

		if last := state.last; last != nil && last.known && last.pauses == pauses && !d.roster.isSettled() {
			continue // The target has acknowledged this node, which waits for other targets.
		}

		if pausedSince {
			state.connected.Store(false)
		}
		if state.inFlight > 0 && state.connected.Load() &&
			now.Sub(state.started) < handshakeTimeoutFactor*d.roster.timings.dial+slack.Of(d.cfg.Network) {
			continue // The target is reachable but slow, and more handshakes would slow it further.
		}

		d.startAttempt(ctx, t, state, now)
	}
}

// startAttempt starts an attempt to join a target. Its result arrives on d.results.
func (d *dialer) startAttempt(ctx context.Context, t target, state *targetState, now time.Time) {
	state.connected.Store(false)
	d.lastSeq++
	d.inFlight++
	state.inFlight++
	state.started = now

	res := attemptResult{target: t, seq: d.lastSeq, pauses: d.pauses}
	d.run.spawn(func() {
		res.known, res.err = d.joiner.join(ctx, t, func() {
			state.connected.Store(true)
			if hostaddr.IsPlaceholder(t.addr) { // unlike TCP, the table connects to no frozen process
				state.responded.Store(new(time.Now()))
			}
			if t.entry != nil {
				d.roster.withControl(func(m *control.Machine) { m.Connected(t.entry.ID) })
			}
		})

		select {
		case d.results <- res:
		case <-ctx.Done():
		}
	})
}

// finishAttempt records the result of an attempt, unless this process was paused since it began.
func (d *dialer) finishAttempt(res attemptResult) {
	d.inFlight--
	state := d.states[res.target.key]
	state.inFlight--

	if res.pauses != d.roster.pauseCount() {
		return
	}

	if state.last == nil || state.lastSeq < res.seq {
		state.lastSeq = res.seq
		state.last = &res
	}

	if t := res.target; t.entry != nil {
		f := control.DialFailure{Result: dialResult(res.err), Err: res.err, Seed: t.entry.ID == "", Alt: t.altKey}
		d.roster.withControl(func(m *control.Machine) { m.Dialed(t.key, f, time.Now()) })
	}
	if res.err != nil && res.target.addr != "" {
		d.joiner.transport.Ping(res.target.addr) // UDP may work although TCP does not
	}

	if res.known {
		d.roster.leavePaused(res.pauses)
		d.first.acknowledged = true
	}
}

// updateReadiness evaluates the latest results of all targets together. It settles the view, ends
// the start-up phase and ends the paused state, each when its condition holds.
func (d *dialer) updateReadiness() {
	// resolved means that every target has failed or has this node as a member. alone also requires
	// that each failure shows that no other node of this cluster is at that address. tried means
	// that every target has a result or is known to the cluster.
	resolved := d.haveEntries
	alone := d.haveEntries
	tried := d.haveEntries
	for _, t := range d.targets {
		tried = tried && (d.states[t.key].last != nil || d.hasBeenMember(t.entry))
		switch res := d.states[t.key].last; {
		case res == nil || res.pauses != d.roster.pauseCount() || (res.err == nil && !res.known):
			resolved = false
			alone = false
		case !isRefused(res.err) && !isAuthFailure(res.err) && !errors.Is(res.err, errSelf):
			alone = false
		}
	}

	if !d.roster.isSettled() && d.maySettle(resolved, tried) {
		d.roster.settle()
	}

	waitIsOver := tried || time.Since(d.started) > d.roster.timings.firstRound
	if waitIsOver || (d.roster.isSettled() && d.registry.failure() != nil) {
		d.markAllSeedsTried()
	}

	if over, pauses := d.roster.graceExpired(); over {
		d.roster.leavePaused(pauses)
	} else if alone {
		// No peer could acknowledge this node, and a new process would also continue alone.
		d.roster.leavePaused(d.pauses)
	}
}

// hasBeenMember reports whether the process of an entry has been a member, for this node or for a
// peer. The cluster already knows the state of such a process, so a starting node need not wait for
// it.
func (d *dialer) hasBeenMember(e *Entry) bool {
	if e == nil || e.ID == "" {
		return false
	}
	d.roster.mu.Lock()
	defer d.roster.mu.Unlock()
	return d.roster.table.WasMember(e.ID)
}

// allAccountedFor reports whether discovery has been read and every target has this node as a
// member, refuses connections, or is this node itself.
func (d *dialer) allAccountedFor() bool {
	for _, t := range d.targets {
		res := d.states[t.key].last
		if res == nil || (!res.known && !isRefused(res.err) && !errors.Is(res.err, errSelf)) {
			return false
		}
	}
	return d.haveEntries
}

// markAllSeedsTried ends the start-up phase. By then the node has tried its seeds or has given up
// waiting for them, so Status can tell whether it is separated from other nodes.
func (d *dialer) markAllSeedsTried() {
	d.roster.mu.Lock()
	already := d.roster.control.Started()
	d.roster.control.FinishStart()
	d.roster.mu.Unlock()
	if !already {
		d.roster.watchers.notify()
	}
}
