package home_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A shardedNode drives the shards of a node as the hub does, with one encoder for each peer.
type shardedNode struct {
	*home.Node
	links   map[string]*wire.Encoder
	decoder wire.Decoder
	acks    int
}

func (n *shardedNode) flush(s *home.Shard) {
	out := s.Output()
	for _, f := range out.Frames {
		e := n.links[f.To]
		for _, m := range f.Messages {
			e.Append(m)
		}
	}
	n.acks += len(out.Acks)
	s.Reset()
}

// BenchmarkUsers publishes from one node to 1,000 topics that have one subscriber each on another
// node, with 50 messages in flight. It includes encoding, decoding and trimming.
func BenchmarkUsers(b *testing.B) {
	for _, size := range []int{3, 12} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			var ids, topics []string
			for i := range size {
				ids = append(ids, fmt.Sprintf("0190c1d2-%04x-7000-8000-000000000000", i))
			}
			m := newMesh(b, home.Config{Shards: 16, NodeBytes: 24 << 20}, ids...)
			for i := range 1000 {
				topics = append(topics, fmt.Sprint("user/", i))
				id := ids[1+i%(size-1)]
				m.nodes[id].Attach(m.now, home.ClientID(i+1), topics[i], home.Cursor{})
				m.take(id)
			}
			m.run(nil)
			nodes := make([]*shardedNode, size)
			for i, id := range ids {
				nodes[i] = &shardedNode{Node: m.nodes[id], links: map[string]*wire.Encoder{}}
				for _, to := range ids {
					nodes[i].links[to] = &wire.Encoder{Version: wire.Newest}
				}
			}
			deliver := func() (busy bool) {
				for i, from := range nodes {
					for k, to := range nodes {
						frame := from.links[ids[k]].Frame()
						if frame == nil {
							continue
						}
						busy = true
						messages, err := to.decoder.Decode(frame)
						if err != nil {
							b.Fatal(err)
						}
						for _, message := range messages {
							s := to.ShardFor(message)
							s.Receive(m.now, ids[i], message)
							if to.flush(s); s.NeedsEviction() {
								to.Evict(m.now)
							}
						}
					}
				}
				return busy
			}
			message := home.Publish{
				ID: string(slices.Repeat([]byte{'A'}, 26)), Generated: true, Data: make([]byte, 128),
				Keep: home.Retention{Bytes: 50 * 251},
			}
			b.ReportAllocs()
			sent := 0
			for ; b.Loop(); sent++ {
				m.now += 10 * time.Microsecond
				message.Topic = topics[sent%len(topics)]
				s := nodes[0].ShardOf(message.Topic)
				if _, err := s.Publish(m.now, message); err != nil {
					b.Fatal(err)
				}
				nodes[0].flush(s)
				for sent%50 == 49 && deliver() {
				}
			}
			for deliver() {
			}
			if nodes[0].acks != sent {
				b.Fatalf("%d of %d publishes were acknowledged", nodes[0].acks, sent)
			}
		})
	}
}

// BenchmarkPublish measures one message from its origin through the leader and replica to a third
// node and back, with encoding and decoding.
func BenchmarkPublish(b *testing.B) {
	ids := []string{"A", "B", "C"}
	nodes := map[string]*home.Node{}
	type posted struct {
		from, to string
		frames   [][]byte
	}
	var queue []posted
	take := func(id string) (acks int) {
		o := nodes[id].Take()
		for _, f := range o.Frames {
			queue = append(queue, posted{id, f.To, wire.Encode(wire.Newest, f.Messages)})
		}
		return len(o.Acks)
	}
	drain := func() (acks int) {
		for len(queue) > 0 {
			q := queue[0]
			queue = queue[1:]
			for _, f := range q.frames {
				ms, err := wire.Decode(f)
				require.NoError(b, err)
				nodes[q.to].Receive(0, q.from, ms)
				acks += take(q.to)
			}
		}
		return acks
	}
	for _, id := range ids {
		n, err := home.New(home.Config{ID: id, Partitions: 1})
		require.NoError(b, err)
		n.Order(ids...)
		nodes[id] = n
	}
	for _, id := range ids {
		nodes[id].SetView(0, home.View{Settled: true, Alive: ids})
		take(id)
	}
	drain()
	nodes["C"].Attach(0, 1, "t", home.Cursor{})
	take("C")
	drain()
	data := make([]byte, 200)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		if i++; i%1000 == 0 {
			for _, n := range nodes {
				n.Tick(0)
				n.Take()
			}
		}
		_, err := nodes["C"].Publish(0, home.Publish{Topic: "t", Data: data})
		require.NoError(b, err)
		if acks := take("C") + drain(); acks != 1 {
			b.Fatal(acks)
		}
	}
}

// BenchmarkTakeOver measures the failover of all partitions when one of three nodes dies.
func BenchmarkTakeOver(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		s := &stage{t: b, nodes: map[string]*home.Node{}, queues: map[[2]string][]home.Message{}, clients: map[string]*actor{}, hush: true, all: true}
		s.command("start A B C")
		s.hush = true
		s.command("run")
		s.command("crash A")
		b.StartTimer()
		s.command("view B: B C A=dead")
		s.command("view C: B C A=dead")
		s.command("run")
		b.StopTimer()
		require.True(b, s.nodes["B"].Settled())
		b.StartTimer()
	}
}
