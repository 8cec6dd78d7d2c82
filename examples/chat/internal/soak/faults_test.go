//go:build linux

package soak

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/soak/history"
)

// goals holds the longest stalls that a kill and any other fault of one node should cause, by the
// kind of links.
var goals = map[string]struct{ kill, node time.Duration }{
	settings.LinksTCP:      {250 * time.Millisecond, 4500 * time.Millisecond},
	settings.LinksFallback: {250 * time.Millisecond, 2500 * time.Millisecond},
	settings.LinksSQL:      {1500 * time.Millisecond, 2500 * time.Millisecond},
}

// A component is what a fault breaks. Two faults of one component are not combined, except those
// of different nodes.
type component int

const (
	ofNode  component = iota
	ofLinks           // between one node and its peers
	ofDatabase
	ofStore
	ofAll // never combined
)

func (c component) hasTarget() bool { return c == ofNode || c == ofLinks }

// An injection is the context in which one fault starts. The fault adds to the record what it is
// allowed to affect.
type injection struct {
	*node // the target
	*history.Fault
	load   *load
	cut    bool // a fault of the links starts too
	length time.Duration
}

type fault struct {
	name  string
	of    component
	start func(in *injection) (end func())
}

var everything = []string{history.Post, history.Read, history.Upload, history.Download, history.Revoke}

var faults = []fault{
	{"SIGKILL", ofNode, func(in *injection) func() {
		in.Goal = goals[in.links].kill
		in.stop(syscall.SIGKILL)
		return in.start
	}},
	{"SIGSTOP", ofNode, func(in *injection) func() {
		in.signal(syscall.SIGSTOP)
		return func() { in.signal(syscall.SIGCONT) }
	}},
	{"partition by DROP", ofLinks, func(in *injection) func() {
		return in.dropPeerTraffic()
	}},
	{"partition by REJECT", ofLinks, func(in *injection) func() {
		reject := func(match string) string {
			// The resets and ICMP errors themselves must pass.
			return fmt.Sprintf("%[1]s tcp flags & rst == 0 reject with tcp reset; %[1]s ip protocol udp reject", match)
		}
		return in.Filter(in.host, reject("ip saddr "+in.peers()), reject("ip daddr "+in.peers()))
	}},
	{"inbound cut", ofLinks, func(in *injection) func() {
		return in.Filter(in.host, "ip saddr "+in.peers()+" drop", "")
	}},
	{"outbound cut", ofLinks, func(in *injection) func() {
		return in.Filter(in.host, "", "ip daddr "+in.peers()+" drop")
	}},
	{"MTU black hole", ofLinks, func(in *injection) func() {
		return in.Filter(in.host, "ip saddr "+in.peers()+" meta length > 1400 drop", "ip daddr "+in.peers()+" meta length > 1400 drop")
	}},
	{"5 % packet loss", ofNode, func(in *injection) func() {
		return in.Filter(in.host, "numgen random mod 100 < 5 drop", "")
	}},
	{"20 ms latency", ofNode, func(in *injection) func() { return in.Delay(in.host, 10*time.Millisecond) }},
	{"exhausted pool", ofNode, func(in *injection) func() {
		in.signal(signalExhaust)
		return func() { in.signal(signalExhaust) }
	}},
	{"bad configuration", ofNode, func(in *injection) func() {
		in.Nodes = in.Nodes[:len(in.Nodes)-1] // the node must stay ready
		require.NoError(in.t, os.WriteFile(in.configFile(), []byte(`{"SqlSettings": {`), 0o600))
		in.signal(syscall.SIGHUP)
		return func() {
			in.writeConfig()
			in.signal(syscall.SIGHUP)
		}
	}},
	{"database failover", ofDatabase, func(in *injection) func() { return in.db.replace(in.db.crash()) }},
	{"lossy failover", ofDatabase, loseCommits},
	{"long snapshot", ofDatabase, func(in *injection) func() {
		in.length *= 3
		backup, err := in.db.admin[in.db.master()].BeginTx(in.t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.NoError(in.t, err)
		for _, table := range []string{"nines_jobs", "nines_outbox", "chat_messages"} {
			require.NoError(in.t, backup.QueryRow(`SELECT count(*) FROM `+table).Scan(new(int)))
		}
		return func() { require.NoError(in.t, backup.Commit()) }
	}},
	{"database outage", ofDatabase, func(in *injection) func() {
		in.length *= 2
		in.Blocks = everything
		if in.links == settings.LinksSQL || in.links == settings.LinksFallback && in.cut {
			in.Blocks = append(slices.Clone(everything), history.Delivery)
		}
		i := in.db.crash()
		return func() {
			in.db.Start(i)
			in.db.reopen(i)
		}
	}},
	{"stopped replica", ofDatabase, func(in *injection) func() {
		i := in.db.replicas()[in.i%2]
		in.db.Pause(i)
		return func() { in.db.Resume(i) }
	}},
	{"lagging replica", ofDatabase, func(in *injection) func() {
		i := in.db.replicas()[in.i%2]
		in.db.PauseReplay(i)
		return func() { in.db.ResumeReplay(i) }
	}},
	{"full store", ofStore, func(in *injection) func() {
		in.Blocks = append(in.Blocks, history.Upload)
		in.store.full.Store(true)
		return func() { in.store.full.Store(false) }
	}},
	{"absent store", ofStore, func(in *injection) func() {
		in.Blocks = append(in.Blocks, history.Upload, history.Download)
		in.store.close()
		in.store.Kill()
		return func() {
			in.store.Start()
			in.store.open()
		}
	}},
	{"loss of a zone", ofAll, loseZone},
	{"poison job", ofAll, poisonNodes},
	{"overload", ofAll, overload},
}

// peers returns the addresses of the other nodes as a set of nftables.
func (n *node) peers() string {
	var addrs []string
	for _, peer := range n.nodes {
		if peer != n {
			addrs = append(addrs, addr(peer.host))
		}
	}
	return "{ " + strings.Join(addrs, ", ") + " }"
}

func (n *node) dropPeerTraffic() (remove func()) {
	return n.Filter(n.host, "ip saddr "+n.peers()+" drop", "ip daddr "+n.peers()+" drop")
}

// expectCut records what a fault of the target's links may do. faults are all that start together.
func (in *injection) expectCut(faults []fault) {
	withDatabase := slices.ContainsFunc(faults, func(f fault) bool { return f.of == ofDatabase })
	if in.links == settings.LinksSQL || in.links == settings.LinksFallback && !withDatabase {
		in.Masked, in.Goal = len(faults) == 1, history.MaxMaskedStall
		return
	}
	in.Nodes, in.Goal = append(in.Nodes, in.i+1), goals[in.links].node
	if !withDatabase { // without the database, the nodes keep their last verdict
		in.Isolated = append(in.Isolated, in.i+1)
	}
	if len(in.nodes) == 2 {
		in.Nodes, in.Either = []int{1, 2}, true
	}
}

// numbers returns the numbers of the nodes, as the history counts them.
func numbers(nodes []*node) (all []int) {
	for _, n := range nodes {
		all = append(all, n.i+1)
	}
	return all
}

// loseZone cuts the power of the target's zone, so that no connection is reset.
func loseZone(in *injection) func() {
	zone := slices.DeleteFunc(slices.Clone(in.nodes), func(n *node) bool { return n.zone != in.zone })
	for _, n := range zone {
		in.Nodes = append(in.Nodes, n.i+1)
		in.Cut(n.host)
		n.stop(syscall.SIGKILL)
	}
	return func() {
		for _, n := range zone {
			in.Plug(n.host)
			n.start()
		}
	}
}

// loseCommits fails over to a replica that lacks the last two seconds of commits.
func loseCommits(in *injection) func() {
	in.Loss = &history.Loss{From: in.now()}
	in.db.desynchronize()
	<-time.After(2 * time.Second)
	old := in.db.crash()
	in.Loss.Until = in.now()
	for _, i := range in.db.replicas() {
		var version int
		require.NoError(in.t, in.db.admin[i].QueryRow(`SELECT version FROM soak_entry`).Scan(&version))
		in.Loss.Version = max(in.Loss.Version, version)
	}
	return in.db.replace(old)
}

func poisonNodes(in *injection) func() {
	in.Nodes = numbers(in.nodes[:len(in.nodes)-1])
	in.MaxCrashes = poisonAttempts + 1 // a last attempt that ends in a shared crash is repeated alone
	in.witness().signal(signalPoison)
	return func() {
		require.Error(in.t, in.none(`nines_jobs WHERE kind = 'poison'`)())
		require.NoError(in.t, await(in.none(`nines_jobs WHERE kind = 'poison' AND state < 3`)))
	}
}

func overload(in *injection) func() {
	ctx, cancel := context.WithCancel(in.t.Context())
	result := make(chan []time.Duration, 1)
	go func() { result <- in.load.flood(ctx) }()
	return func() {
		cancel()
		if refusals := <-result; len(refusals) > 0 {
			in.Refused, in.RefusalP99 = len(refusals), refusals[len(refusals)*99/100]
		}
	}
}

// upgrade replaces the nodes of the release, one after the other.
var upgrade = fault{"rolling upgrade", ofAll, func(in *injection) func() {
	in.Nodes, in.Goal, in.length = numbers(in.nodes), goals[in.links].node, 0
	for _, n := range in.nodes {
		n.stop(syscall.SIGTERM)
		n.program = self
		n.start()
		require.NoError(in.t, await(n.ready))
		<-time.After(2 * time.Second) // the mixed cluster carries the load
	}
	return func() {}
}}
