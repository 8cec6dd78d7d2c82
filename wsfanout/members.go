package wsfanout

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	transportTopic = "wsfanout"

	helloEvery = 200 * time.Millisecond
	helloFor   = 3 * time.Second // a member that has not answered by then runs no hub
	helloAgain = 10 * time.Second
)

// control is what hubs tell each other beside the topic protocol, on the same ordered link.
type control struct {
	Hello    uint64       `json:"hello,omitempty"`    // I run a hub; answer with this number
	Ack      uint64       `json:"ack,omitempty"`      // so do I
	Drain    bool         `json:"drain,omitempty"`    // I take no new homes
	Joining  bool         `json:"joining,omitempty"`  // nor do I before I have looked around; with Hello or Ack, as is its end
	Left     bool         `json:"left,omitempty"`     // I have handed everything over
	Stopped  bool         `json:"stopped,omitempty"`  // I have not
	Revoked  []revocation `json:"revoked,omitempty"`  // close these sockets
	Takeover *takeover    `json:"takeover,omitempty"` // this client has a newer socket here

	presence.Message

	Resync  bool `json:"resync,omitempty"`  // earlier frames between the two hubs may have been lost
	Stalled bool `json:"stalled,omitempty"` // with Ack: the sender has just resumed from a pause
	Conns   bool `json:"conns,omitempty"`   // with Hello or Ack: the sender handles connsTopic

	Wire int `json:"wire,omitempty"` // with Hello or Ack: the newest frame format that the sender reads

	Removed []revocation `json:"removed,omitempty"` // end these subscriptions
}

// peer is another process.
type peer struct {
	id string
	h  *Hub

	link
	told uint64 // number of the last revocation that it has been told; guarded by link.mu

	// guarded by h.mu
	hub      bool // it runs a hub: it has said hello, or anything else
	joining  bool
	draining bool
	left     bool          // it has handed over and stopped
	stopped  bool          // its hub has stopped without that, or has sent an unreadable frame
	first    time.Duration // when it was first seen alive
	asked    time.Duration // when it was greeted last
	hello    uint64        // number of that
	answered time.Duration // when its last answer came; 0: never
	greeted  time.Duration // when it was answered last; 0: never
	away     *absence      // non-nil while the peer is out of the view

	interrupted bool // frames were lost and the hubs have not resynchronized yet
	unsure      bool // the peer was away, and the transport does not report losses
	conns       bool // the peer handles connsTopic
}

func (h *Hub) peerLocked(id string) *peer {
	p := h.peers[id]
	if p == nil {
		p = &peer{id: id, h: h, first: h.now(), asked: -helloEvery}
		p.wake, p.encoder = make(chan struct{}, 1), wire.Encoder{Version: wire.V1, Prefix: protocolPrefix}
		h.peers[id] = p
	}
	return p
}

// giveUp treats the process as dead: nothing more is sent to it or taken from it.
func (h *Hub) giveUp(p *peer, err error) {
	h.mu.Lock()
	known := p.stopped || p.left
	p.stopped = true
	h.mu.Unlock()
	if !known {
		h.log.Warn("peer sent an unreadable frame and is ignored", "peer", p.id, "error", err)
	}
	h.look()
}

var decoders = sync.Pool{New: func() any { return new(wire.Decoder) }}

// receive takes one frame of a peer.
func (h *Hub) receive(ctx context.Context, from string, payload []byte) ([]byte, error) {
	if len(payload) == 0 {
		return nil, errEnvelope
	}
	switch payload[0] {
	case kindPiece:
		h.mu.Lock()
		p := h.peerLocked(from)
		h.mu.Unlock()
		whole, err := p.assemble(payload[1:])
		if whole == nil {
			return nil, err
		}
		return h.receive(ctx, from, whole)
	case kindProtocol:
		d := decoders.Get().(*wire.Decoder)
		defer decoders.Put(d)
		defer d.Reset()
		messages, err := d.Decode(payload[1:])
		if err != nil {
			// Resynchronizing would only repeat a frame that this version cannot read.
			h.mu.Lock()
			p := h.peerLocked(from)
			h.mu.Unlock()
			h.giveUp(p, err)
			return nil, err
		}
		h.receiveMessages(from, messages)
		h.delivery.holdPeer()
	case kindControl:
		var c control
		if err := json.Unmarshal(payload[1:], &c); err != nil {
			return nil, err
		}
		h.control(from, &c)
	}
	return nil, nil // other kinds are of newer versions
}

// known notes that the process runs a hub, and reports whether that is news.
func (h *Hub) known(from string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.peerLocked(from)
	news := !p.hub
	p.hub = true
	return news
}

func (h *Hub) control(from string, c *control) {
	if len(c.Revoked)+len(c.Removed) > 0 { // before anything that it may lead to
		h.revoke(from, append(c.Revoked, c.Removed...))
	}
	h.mu.Lock()
	p := h.peerLocked(from)
	news := !p.hub
	p.hub = true
	if c.Wire != 0 {
		p.setVersion(wire.Version(min(max(c.Wire, 1), int(h.wire))))
	}
	p.conns = p.conns || c.Conns
	h.lockedInput(func() {
		if c.Resync && !p.interrupted {
			p.resync()
		}
		p.resume()
	})
	if c.Ack != 0 {
		p.answered = h.now()
		h.answeredLocked(from, c.Ack, c.Stalled)
	}
	if c.Hello != 0 {
		p.push(nil, nil) // revocations, whose times count from the previous response
		p.push(nil, p.respond(c.Hello))
	}
	if (c.Hello != 0 || c.Ack != 0) && p.joining != c.Joining {
		p.joining, news = c.Joining, true
	}
	if c.Drain && !p.draining {
		p.draining, news = true, true
	}
	if c.Left {
		p.left, news = true, true
	}
	if c.Stopped {
		p.stopped, news = true, true
	}
	h.mu.Unlock()
	h.delivery.flush()
	if news {
		h.look()
	}
	if c.Takeover != nil {
		h.closeOlder(*c.Takeover)
	}
	if !c.Message.Empty() {
		h.receivePresence(from, &c.Message)
	}
}

// tell queues a control for every other hub in the view.
func (h *Hub) tell(c *control) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range h.viewLocked().Alive {
		if id != h.id {
			h.peerLocked(id).push(nil, c)
		}
	}
}

// otherHubs returns the other hubs in the view: those that handle connsTopic, and older ones.
func (h *Hub) otherHubs() (current, older []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node == nil {
		return nil, nil
	}
	for _, id := range h.viewLocked().Alive {
		switch {
		case id == h.id:
		case h.peerLocked(id).conns:
			current = append(current, id)
		default:
			older = append(older, id)
		}
	}
	return current, older
}

// viewLocked is the membership as the protocol sees it: members that run a hub.
func (h *Hub) viewLocked() home.View {
	t := h.cfg.Transport
	if t == nil {
		return home.View{Settled: true, Alive: []string{h.id}, Fate: func(string) home.Fate { return home.Alive }}
	}
	alive := t.Alive()
	if alive == nil { // it has stopped before this hub: that says nothing about the others
		alive = h.lastAlive
	}
	h.awayLocked(h.lastAlive, alive)
	h.lastAlive = alive
	v := home.View{Settled: alive != nil, Alive: []string{h.id}, Fate: h.fateLocked}
	if t, ok := t.(interface{ Zone(id string) string }); ok {
		v.Zone = t.Zone
	}
	for _, id := range alive {
		if id == h.id {
			continue
		}
		switch p := h.peerLocked(id); {
		case p.left || p.stopped:
		case p.hub:
			v.Alive = append(v.Alive, id)
		case h.now()-p.first < helloFor || home.ParseFate(t.Fate(id)) == home.Suspect:
			v.Settled = false // it may yet answer
		}
	}
	if v.Settled && !h.settled {
		h.settled, h.settledAt = true, h.now()
		for _, id := range v.Alive {
			if id != h.id {
				h.peerLocked(id).greet()
			}
		}
	}
	v.Settled = h.settled
	return v
}

func (h *Hub) fateLocked(id string) home.Fate {
	if id == h.id {
		if h.life.Closed() {
			return home.Draining
		}
		return home.ParseFate(h.cfg.Transport.Fate(id))
	}
	if p := h.peers[id]; p != nil {
		switch {
		case p.left:
			return home.Left
		case p.stopped:
			return home.Dead
		case p.draining:
			if f := home.ParseFate(h.cfg.Transport.Fate(id)); f != home.Alive {
				return f
			}
			return home.Draining
		case p.joining && p.first > h.settledAt && h.settled: // at the start of all nobody waits for anybody
			if f := home.ParseFate(h.cfg.Transport.Fate(id)); f != home.Alive {
				return f
			}
			return home.Joining
		}
	}
	return home.ParseFate(h.cfg.Transport.Fate(id))
}

// look gives the node the present view, and forgets the users of nodes that are gone.
func (h *Hub) look() {
	h.input(func() {
		view := h.viewLocked()
		for _, id := range h.lastAlive {
			h.peerLocked(id).resume()
		}
		h.node.SetView(h.now(), view)
	})
	h.updatePresenceView()
}

// greet says hello to members that have not answered, and looks again when one of them has had its time. The others are greeted now and then: what is
// told about times counts from the last answer.
func (h *Hub) greet() {
	t := h.cfg.Transport
	if t == nil {
		return
	}
	again := false
	h.mu.Lock()
	now := h.now()
	for _, id := range t.Alive() {
		p := h.peerLocked(id)
		if id == h.id || p.left || p.stopped {
			continue
		}
		again = again || p.interrupted
		if p.hub {
			if p.answered == 0 && now-p.asked >= helloEvery || now-p.asked >= helloAgain {
				p.greet()
			}
			continue
		}
		if p.asked == -helloEvery || now-p.first < helloFor && now-p.asked >= helloEvery {
			p.greet()
		}
		again = again || now-p.first < helloFor+4*tickInterval
	}
	h.mu.Unlock()
	if again {
		h.look()
	}
}

// greet asks a peer for an answer; h.mu is held.
func (p *peer) greet() {
	p.asked = p.h.now()
	p.hello++
	p.push(nil, &control{Hello: p.hello, Joining: !p.h.settled, Conns: true, Wire: int(p.h.wire)})
}

// respond returns the response to a greeting. The caller holds h.mu and queues it.
func (p *peer) respond(hello uint64) *control {
	h := p.h
	p.greeted = h.now()
	return &control{Ack: hello, Drain: h.life.Closed(), Joining: !h.settled, Stalled: h.stalledLocked(), Conns: true, Wire: int(p.h.wire)}
}

func (h *Hub) drainLockedPeers() {
	for _, id := range h.viewLocked().Alive {
		if id != h.id {
			h.peerLocked(id).push(nil, &control{Drain: true})
		}
	}
	if h.cfg.Transport != nil {
		h.node.SetView(h.now(), h.viewLocked())
	}
}

// aloneLocked reports whether there is nobody to hand anything over to.
func (h *Hub) aloneLocked() bool {
	v := h.viewLocked()
	for _, id := range v.Alive {
		if id != h.id && v.Fate(id) != home.Draining {
			return false
		}
	}
	return true
}

// goodbye is the last that peers hear. It waits a moment for the queues to empty.
func (h *Hub) goodbye(graceful bool) {
	if h.cfg.Transport == nil {
		return
	}
	frame := (&control{Left: graceful, Stopped: !graceful}).encode()
	h.mu.Lock()
	var peers []*peer
	for _, id := range h.viewLocked().Alive {
		if p := h.peers[id]; id != h.id && p != nil {
			peers = append(peers, p)
		}
	}
	h.mu.Unlock()
	deadline := time.Now().Add(time.Second)
	for graceful && time.Now().Before(deadline) {
		h.mu.Lock()
		busy := false
		for _, p := range peers {
			busy = busy || p.busy()
		}
		h.mu.Unlock()
		if !busy {
			break
		}
		<-time.After(5 * time.Millisecond)
	}
	for _, p := range peers {
		_ = h.cfg.Transport.TryPost(p.id, transportTopic, frame) // they also see it by the membership
	}
}
