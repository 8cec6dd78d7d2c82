package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nines-go/nines/cluster/internal/link"
	"github.com/nines-go/nines/cluster/internal/membership"
	"github.com/nines-go/nines/cluster/internal/transport"
)

// protocol is the version of what Nodes say to each other, and oldestProtocol the one before, with which they speak too.
const (
	protocol       = link.Protocol
	oldestProtocol = link.OldestProtocol
)

// timings is what a Profile stands for.
type timings struct {
	probe, probeTimeout, gossip, pushPull, stream time.Duration
	pause                                         time.Duration // a stall of this process that counts as a pause
	ask                                           time.Duration // for the IDs of the others, before this node's is used
	reach                                         time.Duration // for one attempt to reach somebody
	detector                                      membership.Timeouts
}

func (p Profile) timings() timings {
	t := timings{
		probe: time.Second, probeTimeout: 500 * time.Millisecond, pause: 800 * time.Millisecond,
		gossip: 200 * time.Millisecond, pushPull: time.Minute, stream: 3 * time.Second,
		ask: 400 * time.Millisecond, reach: time.Second,
		detector: membership.Timeouts{
			Ping: 300 * time.Millisecond, Ask: 600 * time.Millisecond,
			Agree: 500 * time.Millisecond, Fail: 1100 * time.Millisecond, Link: 4300 * time.Millisecond,
		},
	}
	switch p {
	case Local:
		t.pause, t.gossip, t.stream = 480*time.Millisecond, 100*time.Millisecond, 2*time.Second
	case WAN:
		t.probe, t.probeTimeout, t.pause, t.stream = 1200*time.Millisecond, 800*time.Millisecond, 4800*time.Millisecond, 10*time.Second
		t.ask, t.reach = time.Second, 3*time.Second
		t.detector = membership.Timeouts{
			Ping: time.Second, Ask: 3 * time.Second,
			Agree: 2500 * time.Millisecond, Fail: 5 * time.Second, Link: 15 * time.Second,
		}
	}
	return t
}

func (n *Node) tableConfig() membership.Config {
	return membership.Config{
		Timeouts: n.timings().detector, ForgetAfter: n.cfg.ForgetAfter, RequireLink: n.cfg.TLS != nil,
	}
}

// maxGossipDatagram fits the smallest IPv6 MTU, and so tunnels and overlay networks, after the IP
// and UDP headers and memberlist's checksum.
const maxGossipDatagram = 1280 - 40 - 8 - 5

// gossipConfig is memberlist's configuration. Its own encryption is off: the wire seals. Detection
// does not stretch with memberlist's opinion of its own health, because links have a say before anybody is given up.
func gossipConfig(p Profile, id, clusterName string, compress bool, w *transport.Transport, d *delegate, logger *slog.Logger) *memberlist.Config {
	t := p.timings()
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label, c.Transport = id, clusterName, w
	c.BindPort, c.AdvertisePort = w.Port(), w.Port()
	c.ProbeInterval, c.ProbeTimeout = t.probe, t.probeTimeout
	c.GossipInterval, c.GossipNodes = t.gossip, 4
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = 4, 1
	c.AwarenessMaxMultiplier = 1
	c.PushPullInterval, c.TCPTimeout = t.pushPull, t.stream
	c.UDPBufferSize = maxGossipDatagram - w.Overhead()
	c.RetransmitMult = 4
	c.GossipToTheDeadTime = 30 * time.Second
	c.EnableCompression = compress
	c.Delegate, c.Events, c.Alive = d, d, d
	c.LogOutput, c.Logger = nil, log.New(&logBridge{logger}, "", 0)
	return c
}

// delegate is memberlist's way to tell. Its methods run under memberlist's lock and must return at once.
type delegate struct {
	meta    []byte
	joined  func(id, addr string)
	gone    func(id string, left bool)
	message func(b []byte)
}

const metaMagic = 'N'

// meta is what gossip carries about a process: magic, protocol, lowest protocol it speaks, revision. All else travels on links.
func gossipMeta(highest byte, revision uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{metaMagic, highest, oldestProtocol}, revision)
}

func checkMeta(b []byte, highest byte) error {
	if len(b) < 3 || b[0] != metaMagic {
		return errors.New("it uses another gossip protocol")
	}
	if b[2] > highest || b[1] < oldestProtocol {
		return fmt.Errorf("it speaks protocols %d to %d, this node %d to %d", b[2], b[1], oldestProtocol, highest)
	}
	return nil
}

func (d *delegate) NodeMeta(limit int) []byte       { return d.meta }
func (d *delegate) NotifyMsg(b []byte)              { d.message(b) }
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d *delegate) LocalState(bool) []byte          { return nil }
func (d *delegate) MergeRemoteState([]byte, bool)   {}
func (d *delegate) NotifyJoin(n *memberlist.Node)   { d.joined(n.Name, n.Address()) }
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.joined(n.Name, n.Address()) }
func (d *delegate) NotifyLeave(n *memberlist.Node)  { d.gone(n.Name, n.State == memberlist.StateLeft) }
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	if _, ok := idTime(n.Name); !ok {
		return errors.New("its name is not an ID")
	}
	return checkMeta(n.Meta, d.meta[1])
}

// logBridge brings memberlist's lines to slog: they are about probes and retries, which the Node reports in its own words, so at most Debug.
type logBridge struct{ log *slog.Logger }

func (b *logBridge) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(bytes.TrimPrefix(p, []byte("memberlist: "))))
	level := slog.LevelDebug
	if strings.HasPrefix(line, "[ERR] memberlist: Conflicting") {
		level = slog.LevelWarn
	}
	if i := strings.Index(line, "memberlist: "); i >= 0 {
		line = line[i+len("memberlist: "):]
	}
	b.log.Log(context.Background(), level, "gossip", "line", line)
	return len(p), nil
}

var _ io.Writer = (*logBridge)(nil)
