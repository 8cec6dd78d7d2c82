package console

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/internal/settled"
	"github.com/nines-go/nines/internal/sched/backoff"
)

// A request to a frozen node stays queued, and is handled when that node returns. By then the
// operator has been told that the node was not reached. A command, which is an action or a change
// of the log level, therefore travels as an offer:
//
//  1. The sender sends the command with a ticket.
//  2. Just before it starts the command, the receiver claims the ticket from the sender.
//  3. The receiver responds with the result.
//
// A sender that stops waiting withdraws the ticket. If that succeeds, the command will never start.
// Otherwise it was claimed, and its outcome is unknown. No clocks are compared.
const (
	offerSuffix = ".offer" // follows the topic of a command
	claimTopic  = "nines.console.claim"
)

// pingInterval is the pause between the checks that a node still responds while it runs a command.
const pingInterval = time.Second

// An offer is the request of step 1.
type offer struct {
	Ticket  string          `json:"ticket"`
	Command json.RawMessage `json:"command"`
}

// openTickets is the set of tickets that are neither claimed nor withdrawn. All Handlers share it,
// because a node may have several, and only the newest receives the claims.
var openTickets sync.Map

// takeTicket claims or withdraws a ticket. It reports true at most once for each.
func takeTicket(ticket string) bool {
	_, open := openTickets.LoadAndDelete(ticket)
	return open
}

func handleClaim(_ context.Context, _, ticket string) (bool, error) {
	return takeTicket(ticket), nil
}

// A command is a change that the console makes on one node or on all.
type command struct {
	topic string
	body  any          // what another node receives, as JSON
	run   func() error // makes the change on this node
}

// handleCommand makes run receive the commands that other nodes send on a topic.
func handleCommand[C any](h *Handler, topic string, run func(ctx context.Context, from string, c C) error) {
	node := h.cfg.Node
	cluster.HandleJSON(node, topic+offerSuffix, func(ctx context.Context, from string, o offer) (none struct{}, _ error) {
		var c C
		if err := json.Unmarshal(o.Command, &c); err != nil {
			return none, err
		}
		if !h.claim(ctx, from, o.Ticket) {
			return none, errors.New("not run: the request arrived too late; repeat it")
		}
		return none, run(ctx, from, c)
	})

	// Release 0.2.0 needs this: it sends commands without a ticket.
	cluster.HandleJSON(node, topic, func(ctx context.Context, from string, c C) (struct{}, error) {
		return struct{}{}, run(ctx, from, c)
	})
}

// claim reports whether the sender of an offer still waits for it.
func (h *Handler) claim(ctx context.Context, from, ticket string) bool {
	deadline := time.Now().Add(h.timeouts.silence)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	// A process that wakes from a freeze can read the response before its timer fires.
	granted, err := cluster.RequestJSON[bool](ctx, h.cfg.Node, from, claimTopic, ticket)
	return err == nil && granted && time.Now().Before(deadline)
}

// runOnNode runs c on one node. Its result is like that of runOnAll.
func (h *Handler) runOnNode(ctx context.Context, id string, c command) map[string]string {
	if id == h.cfg.Node.ID() {
		return map[string]string{id: errorText(c.run())}
	}
	return map[string]string{id: h.runOnPeer(ctx, id, c)}
}

// runOnAll runs c on all nodes at the same time. It returns an error text, or "", for each of them
// by ID, including those that it cannot reach.
func (h *Handler) runOnAll(ctx context.Context, c command) map[string]string {
	var results map[string]string
	var wg sync.WaitGroup
	wg.Go(func() { results = h.runOnPeers(ctx, c) })
	err := c.run()
	wg.Wait()

	results[h.cfg.Node.ID()] = errorText(err)
	h.addMissed(results)
	return results
}

// runOnPeers calls runOnPeer for all other live members.
func (h *Handler) runOnPeers(ctx context.Context, c command) map[string]string {
	node := h.cfg.Node
	joining, cancel := context.WithTimeout(ctx, h.timeouts.silence)
	defer cancel()
	if settled.Wait(joining, node) != nil {
		return map[string]string{otherNodes: "not reached: this node has not joined the cluster"}
	}

	results := map[string]string{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, id := range node.Alive() {
		if id == node.ID() {
			continue
		}

		wg.Go(func() {
			result := h.runOnPeer(ctx, id, c)
			mu.Lock()
			results[id] = result
			mu.Unlock()
		})
	}
	wg.Wait()
	return results
}

// runOnPeer runs c on another node, and returns an error text or "". The command may take any time
// while that node responds.
func (h *Handler) runOnPeer(ctx context.Context, id string, c command) string {
	node := h.cfg.Node
	for _, m := range node.Members() {
		if m.ID == id && isDown(m) {
			return notReached(m)
		}
	}
	body, err := json.Marshal(c.body)
	if err != nil {
		return err.Error()
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		h.awaitSilence(ctx, id)
		cancel()
	})

	ticket := rand.Text()
	openTickets.Store(ticket, nil)
	_, err = cluster.RequestJSON[struct{}](ctx, node, id, c.topic+offerSuffix, offer{ticket, body})
	mayHaveStarted := !takeTicket(ticket)

	// Release 0.2.0 needs this: it takes no offers, and a command to it cannot be withdrawn.
	if errors.Is(err, cluster.ErrNoHandler) {
		mayHaveStarted = true
		_, err = node.Request(ctx, id, c.topic, body)
	}

	_, responded := errors.AsType[*cluster.RemoteError](err)
	switch {
	case err == nil, responded:
		return errorText(err)
	case errors.Is(err, cluster.ErrNoHandler):
		return "not reached: it has no console"
	case mayHaveStarted:
		return "outcome unknown: it stopped responding, and may have done this or still do it"
	case node.Fate(id) == "":
		return "not reached: no member has this ID"
	case ctx.Err() != nil, errors.Is(err, cluster.ErrNoMember):
		return "not reached: it does not respond"
	}
	return "not reached: " + err.Error()
}

// awaitSilence returns when a node has not responded in time, or ctx ends. It does not wait for the
// member to be marked as failed, which never happens while links through the database are stalled.
func (h *Handler) awaitSilence(ctx context.Context, id string) {
	for {
		// Any response to the claim of no ticket will do, including an error.
		ping, cancel := context.WithTimeout(ctx, h.timeouts.silence)
		_, err := cluster.RequestJSON[bool](ping, h.cfg.Node, id, claimTopic, "")
		cancel()
		if errors.Is(err, context.DeadlineExceeded) || backoff.Sleep(ctx, pingInterval) != nil {
			return
		}
	}
}

func isDown(m cluster.Member) bool {
	return m.State == cluster.FateFailed || m.State == cluster.FateDead || m.State == cluster.FateLeft
}

// notReached is the result for a member that was not asked.
func notReached(m cluster.Member) string {
	return fmt.Sprintf("not reached: %s since %s", m.State, m.Since.UTC().Format(time.DateTime+" MST"))
}
