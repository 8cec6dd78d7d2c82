package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
)

const (
	laneControl = link.Control
	laneLive    = link.Live
	laneBulk    = link.Bulk
)

// Kinds of control frames, beside kindTaken and small kindReply, which travel there too: an answer must never wait behind messages, or two
// nodes whose handlers ask each other could stand still.
const (
	kindInfo  = 16 // ID of a kindTaken that is wanted, or 0; JSON of info
	kindDead  = 17 // JSON of a list of IDs that the sender knows to be dead
	kindProbe = 18 // JSON of probe
)

const maxControlReply = 256 << 10

// frame takes what the control lane of a link brings; it never waits.
func (n *Node) frame(from string, lane link.Lane, b []byte) {
	n.received.Add(1)
	if len(b) > 0 && b[0] >= kindInfo {
		if b[0] <= kindProbe { // others are of a later version
			n.control(from, b)
		}
		return
	}
	m, err := openEnvelope(b)
	if err != nil {
		n.log.Warn("message cannot be read", "peer", from, "err", err)
		return
	}
	switch m.kind { // no message belongs here
	case kindTaken:
		n.calls.finish(from, m.id, answer{})
	case kindReply:
		n.calls.finish(from, m.id, replied(from, m))
	}
}

func (n *Node) control(from string, b []byte) {
	m, err := openControl(b)
	if err != nil {
		n.log.Warn("control frame cannot be read", "peer", from, "err", err)
		return
	}
	switch m.kind {
	case kindInfo:
		in, err := decodeInfo(from, m.body)
		if err != nil {
			n.log.Warn("cannot decode a peer's member information", "peer", from, "err", err)
			return
		}
		n.update(func(t *membership.Table, now time.Time) {
			t.SetInfo(in, now)
			for id, ago := range in.Gone {
				if isID(id) {
					t.ReportLeft(id, time.Duration(ago)*time.Second, now)
				}
			}
			for _, id := range in.Forgot {
				t.Forget(id, now)
			}
			n.todo[from] = struct{}{}
		})
		n.deathsReported(in.Dead)
		n.learnFlags(in.Flags)
		n.kickWorker()
		n.notify()
		if m.id != 0 {
			n.respond(from, link.Control, envelope(kindTaken, "", m.id), nil)
		}
	case kindProbe:
		var h probe
		if json.Unmarshal(m.body, &h) == nil {
			n.handleProbe(from, h)
		}
	case kindDead:
		var ids []string
		if json.Unmarshal(m.body, &ids) == nil {
			n.deathsReported(ids)
		}
	}
}

// openControl reads kindInfo, kindDead and kindProbe like other envelopes.
func openControl(b []byte) (message, error) {
	kind := b[0]
	b = append([]byte{kindSend}, b[1:]...)
	m, err := openEnvelope(b)
	m.kind = kind
	return m, err
}

func controlEnvelope(kind byte, id uint64) []byte {
	b := envelope(kindSend, "", id)
	b[0] = kind
	return b
}

const maxLost = 64 // members that a peer is told of as out of reach

// selfInfo is what this node tells, with the deaths and the members out of reach that a newcomer should know.
func (n *Node) selfInfo(to string, gone time.Duration) []byte {
	refutable := n.mesh.Has(to, link.FeatureSessions) // other peers treat a death as final
	n.mu.Lock()
	in := n.self.Clone()
	in.Gone, in.Flags = n.goneLocked(gone), n.flagsToTellLocked()
	for id, e := range n.table.All() {
		if refutable && e.Dead && time.Since(e.Since) < tellDeath {
			in.Dead = append(in.Dead, id)
		}
		if e.Removed && len(in.Forgot) < maxTellIDs {
			in.Forgot = append(in.Forgot, id)
		}
		if e.Info != nil && (e.State == FateSuspect || e.State == FateFailed) && len(in.Lost) < maxLost {
			in.Lost = append(in.Lost, id)
		}
	}
	n.mu.Unlock()
	return in.Encode()
}

// tellPeer tells one peer about this node, without waiting.
func (n *Node) tellPeer(id string) {
	n.respond(id, link.Control, controlEnvelope(kindInfo, 0), n.selfInfo(id, membership.Retention))
}

// tellAll tells every peer with a link about this node, and returns when they have taken it.
func (n *Node) tellAll(ctx context.Context) error {
	var mu sync.Mutex
	failed := map[string]error{}
	n.each(n.peers(), func(id string) {
		call, c := n.calls.open(id, n.mesh.Session(id))
		defer n.calls.forget(call)
		err := n.carry(ctx, id, link.Control, controlEnvelope(kindInfo, call), n.selfInfo(id, tellGone))
		if errors.Is(err, ErrNoMember) { // who is gone need not know
			return
		}
		for err == nil {
			select {
			case a := <-c.answer:
				if !errors.Is(a.err, ErrNoMember) {
					err = a.err
				}
			case <-ctx.Done():
				err = context.Cause(ctx)
			case <-n.runCtx.Done():
				err = ErrClosed
			case <-time.After(50 * time.Millisecond):
				if n.mesh.Up(id) {
					continue
				}
			}
			break
		}
		if err != nil {
			mu.Lock()
			failed[id] = err
			mu.Unlock()
		}
	})
	if len(failed) > 0 {
		return &PeersError{Failed: failed}
	}
	return nil
}

// peers are the processes with a link that works.
func (n *Node) peers() (ids []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, e := range n.table.All() {
		if e.Linked && id != n.id {
			ids = append(ids, id)
		}
	}
	return ids
}

// carry hands a payload to the links and waits for room within ctx.
func (n *Node) carry(ctx context.Context, to string, lane link.Lane, head, body []byte) error {
	return n.onLink(to, func() error { return n.mesh.Post(ctx, to, lane, head, body) })
}

func (n *Node) tryCarry(to string, lane link.Lane, head, body []byte) error {
	return n.onLink(to, func() error { return n.mesh.TryPost(to, lane, head, body) })
}

// onLink makes the link of a member that was seen a moment ago, before the worker came to it.
func (n *Node) onLink(to string, post func() error) error {
	if n.mesh == nil {
		return ErrNoMember // Single
	}
	err := post()
	if errors.Is(err, link.ErrNoPeer) && membership.Present(n.Fate(to)) {
		n.mesh.Connect(to)
		err = post()
	}
	if err == nil {
		n.sent.Add(1)
	}
	return linkError(err)
}

func linkError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, link.ErrClosed):
		return ErrClosed
	case errors.Is(err, link.ErrNoPeer), errors.Is(err, link.ErrGivenUp):
		return ErrNoMember
	case errors.Is(err, link.ErrTooLarge):
		return ErrTooLarge
	case errors.Is(err, link.ErrBackpressure):
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return errors.Join(ErrBackpressure, err)
		}
		return ErrBackpressure
	}
	return err
}

// respond sends without making the caller wait.
func (n *Node) respond(to string, lane link.Lane, head, body []byte) {
	if err := n.tryCarry(to, lane, head, body); !errors.Is(err, ErrBackpressure) {
		return // sent, or the peer is gone
	}
	body = append([]byte(nil), body...)
	n.spawn(func() { _ = n.carry(n.runCtx, to, lane, head, body) })
}

// reply answers a request. It waits for room: until then the request holds its sender's credit.
func (n *Node) reply(to string, id uint64, b []byte, err error) {
	if n.runCtx.Err() != nil {
		return // this process ends: the asker learns that
	}
	head := envelope(kindReply, "", id)
	switch {
	case err == nil && len(b) > n.cfg.MaxMessage:
		head, b = append(head, statusTooLarge), nil
	case err == nil:
		head = append(head, statusOK)
	case errors.Is(err, ErrNoHandler):
		head, b = append(head, statusNoHandler), nil
	case errors.Is(err, ErrClosed):
		head, b = append(head, statusClosed), nil
	default:
		head, b = append(head, statusError), []byte(err.Error())
	}
	lane := link.Control
	if len(b) > maxControlReply {
		lane = link.Bulk
	}
	_ = n.carry(n.runCtx, to, lane, head, b) // an error is the end of one of the two
}

// What a process tells of others.
const (
	tellDeath  = 5 * time.Minute
	tellGone   = 10 * time.Minute // to whom the link was up all the time
	maxTellIDs = 1024
)

// goneLocked are the processes that are known to have said goodbye, the latest of them, with the seconds since.
func (n *Node) goneLocked(within time.Duration) map[string]int64 {
	var left []membership.Member
	for _, e := range n.table.All() {
		if e.Left && time.Since(e.Since) < within {
			left = append(left, e)
		}
	}
	slices.SortFunc(left, func(a, b membership.Member) int { return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.ID, b.ID)) })
	gone := make(map[string]int64, len(left))
	for _, e := range left[:min(len(left), maxTellIDs)] {
		gone[e.ID] = int64(time.Since(e.Since) / time.Second)
	}
	return gone
}

func decodeInfo(from string, b []byte) (*membership.Info, error) {
	in := &membership.Info{}
	if err := json.Unmarshal(b, in); err != nil {
		return nil, err
	}
	if in.ID != from {
		return nil, fmt.Errorf("info of %q came from %q", in.ID, from)
	}
	if len(in.Tags) > maxTags+1 {
		return nil, fmt.Errorf("%d tags, want at most %d", len(in.Tags), maxTags)
	}
	return in, nil
}

func isID(s string) bool {
	_, ok := idTime(s)
	return ok
}
