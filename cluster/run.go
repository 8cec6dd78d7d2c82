package cluster

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/transport"
)

const (
	settleWithin  = 1500 * time.Millisecond
	heartbeat     = 60 * time.Second
	maxRetry      = 5 * time.Second
	discoverySlow = 5 * time.Second
	leaveWithin   = 2 * time.Second
	flushStalled  = 5 * time.Second // a peer that takes nothing for that long is not waited for
)

// Run joins the cluster and takes part in it until Shutdown is called or ctx ends, and then returns
// nil. Peers see the end of ctx as a crash, so do not pass the context of signal.NotifyContext. Run
// returns an error only if the node cannot start, for example because its port is in use.
func (n *Node) Run(ctx context.Context) error {
	ok, err := n.life.Start()
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if !ok {
		n.finish()
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.runCtx = ctx
	n.pause.reset()
	if n.cfg.Single {
		err = n.runSingle(ctx, cancel)
	} else {
		err = n.runCluster(ctx, cancel)
	}
	cancel()
	n.finish()
	return err
}

// finish ends the life, once all goroutines have.
func (n *Node) finish() {
	n.quick.Store(nil)
	n.inbox.Close()
	close(n.ended)
	n.mu.Lock()
	n.publishLocked()
	n.mu.Unlock()
	n.calls.fail("", ErrClosed)
	n.wg.Wait()
	n.life.Finish()
	n.notify()
}

func (n *Node) runSingle(ctx context.Context, cancel func()) error {
	n.inbox.Start(ctx, n.spawn)
	n.spawn(func() { n.tick(ctx) })
	close(n.running)
	n.settle()
	select {
	case <-ctx.Done():
	case <-n.life.Stopping():
	}
	return nil
}

func (n *Node) runCluster(ctx context.Context, cancel func()) error {
	start := time.Now()
	var tc transport.Config
	meshed := make(chan struct{})
	tc.OnLink = func(c net.Conn, via string) {
		select {
		case <-meshed:
			if err := n.mesh.AcceptVia(c, via); err != nil {
				n.log.Debug("link ended", "err", err)
			}
		case <-ctx.Done():
			c.Close()
		}
	}
	tc.OnAsk = func(c net.Conn) { answerQuestion(c, n.find) }
	tc.OnRelay = func(c net.Conn) {
		select {
		case <-meshed:
			n.serveRelay(c)
		case <-ctx.Done():
			c.Close()
		}
	}
	tc.OnPong = n.pong
	w, adv, err := n.openTransport(ctx, tc)
	if err != nil {
		return err
	}
	defer w.Close()
	n.mu.Lock()
	n.wire, n.addr, n.warning = w, adv.String(), adv.Warn
	n.self = n.self.Clone()
	n.self.Addr = adv.String()
	n.mu.Unlock()
	n.spawn(w.ServeStreams)

	seeds := n.firstLook(ctx, start)
	n.chooseID(ctx, seeds)
	if err := w.SetID(n.ID()); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if n.mesh, err = n.newMesh(); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	n.inbox.Start(ctx, n.spawn)
	n.spawn(func() { _ = n.mesh.Run(ctx) }) // fails only when called twice
	n.spawn(w.ServeDatagrams)
	close(meshed)
	if err := n.startGossip(w); err != nil {
		return err
	}
	defer n.gossip.Shutdown()
	n.quick.Store(n.mesh)
	close(n.running)
	n.log.Info("node runs", "id", n.ID(), "cluster", n.cfg.ClusterName, "addr", adv.String(), "from", adv.From)
	if adv.Warn != "" {
		n.log.Warn(adv.Warn)
	}
	if len(n.cfg.Keys) == 0 {
		n.log.Warn("this node runs without keys: anyone who reaches its port can join; set Keys")
	}

	settle := time.AfterFunc(settleWithin-time.Since(start), n.settle)
	defer settle.Stop()
	n.spawn(func() { n.work(ctx) })
	n.spawn(func() { n.callHooks(ctx) })
	n.spawn(func() { n.tick(ctx) })
	n.spawn(func() { n.heartbeats(ctx, adv) })
	n.spawn(func() { n.reachLoop(ctx) })
	n.spawn(func() { n.exchangeGroups(ctx) })

	select {
	case <-ctx.Done():
		return nil
	case <-n.life.Stopping():
	}
	n.leave(ctx)
	return nil
}

// firstLook reads discovery for the first time.
func (n *Node) firstLook(ctx context.Context, start time.Time) []Entry {
	ctx, cancel := context.WithDeadline(ctx, start.Add(settleWithin-n.timings().ask))
	defer cancel()
	seeds, _ := n.seeds(ctx) // the reacher asks again
	return seeds
}

// chooseID makes this node's ID greater than all that its seeds know of.
func (n *Node) chooseID(ctx context.Context, seeds []Entry) {
	ctx, cancel := context.WithTimeout(ctx, n.timings().ask)
	defer cancel()
	var mu sync.Mutex
	highest := ""
	var wg sync.WaitGroup
	for _, t := range n.seedTargets(seeds) {
		wg.Go(func() {
			addr, err := n.resolve(ctx, *t.entry)
			if err != nil || addr == n.Addr() {
				return
			}
			f, err := n.inquire(ctx, n.timings().ask, addr, question{ID: n.ID()}, nil)
			if err != nil || f.ID == n.ID() {
				return
			}
			mu.Lock()
			highest = max(highest, f.Highest, f.ID)
			mu.Unlock()
		})
	}
	wg.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	id := idAbove(n.id, highest)
	n.self = n.self.Clone()
	n.id, n.self.ID = id, id
	n.table = membership.New(n.self, n.tableConfig(), time.Now())
}

func (n *Node) startGossip(w *transport.Transport) (err error) {
	d := &delegate{
		meta: gossipMeta(byte(n.protocol), 1),
		joined: func(id, addr string) {
			n.update(func(t *membership.Table, now time.Time) { t.GossipJoin(id, addr, now) })
			n.isBack()
		},
		gone: func(id string, left bool) {
			select {
			case <-n.ended: // memberlist's suspicion timers outlive its Shutdown
				return
			default:
			}
			n.update(func(t *membership.Table, now time.Time) {
				t.GossipLeave(id)
				if left { // it said so, to somebody
					t.ReportLeft(id, 0, now)
				}
			})
		},
		message: n.handleGroupReport,
	}
	c := gossipConfig(n.cfg.Profile, n.ID(), n.cfg.ClusterName, n.cfg.Compress, w, d, n.log)
	c.DisableTcpPingsForNode = n.answersDatagrams
	n.gossip, err = memberlist.Create(c)
	if err != nil {
		return fmt.Errorf("cluster: gossip: %w", err)
	}
	return nil
}

// tick drives what depends on time alone.
func (n *Node) tick(ctx context.Context) {
	t := time.NewTicker(pauseTick)
	defer t.Stop()
	flags, last := n.pause.clock(), time.Now()
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		flags = n.sweepFlags(flags)
		gap := n.pause.tick()
		n.mu.Lock()
		if gap > 0 {
			n.pausedLocked(gap)
		}
		gap, n.gap = n.gap, 0
		n.mu.Unlock()
		if gap > 0 {
			n.log.Warn("this process was paused; it is not ready until a peer has acknowledged it again", "pause", gap.Round(time.Millisecond))
			n.notify()
		}
		if n.cfg.Single {
			n.verified(n.pauses())
		}
		now := time.Now()
		if !n.cfg.Single {
			n.detect(now.Sub(last))
			if i%5 == 0 {
				n.sendGroupReports()
			}
		}
		last = now
		n.update(nil)
		if i%5 == 0 {
			for _, topic := range n.inbox.Sweep(time.Now()) {
				n.log.Warn("messages were dropped because nothing handles their topic; call Handle before or soon after Run", "topic", topic)
			}
		}
	}
}

// Drain makes this node unready and ineligible for new work, and returns when all reachable peers
// know that. It cannot be undone. Before Run, and with Single, it only marks the node.
func (n *Node) Drain(ctx context.Context) error {
	select {
	case <-n.ended:
		return nil
	default:
	}
	n.mu.Lock()
	was := n.self.Draining
	if !was {
		n.changeSelfLocked(func(in *membership.Info) { in.Draining = true })
	}
	n.mu.Unlock()
	if !was {
		n.log.Info("node drains")
		n.update(nil)
	}
	if n.cfg.Single || !n.isRunning() {
		return nil
	}
	return n.tellAll(ctx)
}

// Shutdown drains the node, waits until its peers have received all posted messages, leaves the
// cluster, deletes its discovery row and ends Run. It does not wait for a peer that has accepted
// nothing for 5 s or has had no link for 1 s, and it keeps the last 2 s before the deadline of ctx,
// or half of its time, for leaving. If ctx ends first, Run still ends shortly afterwards.
// Shutdown may be called before Run, repeatedly and concurrently.
func (n *Node) Shutdown(ctx context.Context) error {
	flushing := ctx
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		flushing, cancel = context.WithDeadline(ctx, deadline.Add(-min(leaveWithin, time.Until(deadline)/2)))
		defer cancel()
	}
	if err := n.Drain(flushing); err != nil {
		n.log.Debug("not all peers know that this node drains", "err", err)
	}
	if !n.cfg.Single && n.isRunning() {
		if err := n.mesh.Flush(flushing, flushStalled); err != nil && !n.life.Closed() {
			n.log.Warn("dropping messages that peers have not acknowledged", "err", err)
		}
	}
	if err := n.life.Stop(ctx); err != nil {
		return fmt.Errorf("cluster: shutdown: %w", err)
	}
	return nil
}

// leave says goodbye.
func (n *Node) leave(ctx context.Context) {
	n.mu.Lock()
	n.changeSelfLocked(func(in *membership.Info) { in.Left = true })
	n.mu.Unlock()
	telling, cancel := context.WithTimeout(ctx, leaveWithin)
	if err := n.tellAll(telling); err != nil {
		n.log.Debug("not all peers know that this node leaves", "err", err)
	}
	cancel()
	if err := n.withDiscovery(ctx, func(ctx context.Context) error { return n.cfg.Discovery.Deregister(ctx, n.ID()) }); err != nil {
		n.log.Warn("the row of this process stays in discovery until it is stale", "err", err)
	}
	if err := n.gossip.Leave(n.timings().gossip); err != nil {
		n.log.Debug("gossip may see this node fail", "err", err)
	}
	n.log.Info("node left", "id", n.ID())
}
