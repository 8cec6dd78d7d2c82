package home_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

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
