package wsfanout

import "sync/atomic"

type counters struct {
	published, acked, refused atomic.Uint64
}

// Stats holds current sizes, and counters since New.
type Stats struct {
	Settled bool // this node has finished failover and re-replication, so another node may stop
	Homes   int  // partitions (of 1,024) that this node leads
	Solo    int  // of those, without a second copy
	Orphans int  // partitions for which this node knows no leader

	Conns  int // open connections, including each Subscription with SubscribeOptions.AsConn
	Topics int // topics with subscribers on this node
	Users  int // users with connections on this node

	// Published counts the messages that Publish, PublishAsync and PublishBatch have accepted. One with
	// an ID counts when its call ends, and not if the ID was a repeat, from any node.
	Published  uint64
	Acked      uint64 // of those, acknowledged
	Publishing int    // publishes in flight
	Delivered  uint64 // messages queued for connections
	Fresh      uint64 // subscriptions that began without a cursor
	Resumed    uint64 // subscriptions that resumed without a gap
	Gaps       uint64 // gaps reported to clients
	Behind     uint64 // connections closed because they read too slowly
	Conflated  uint64 // messages replaced by a newer one with the same ConflateKey
	Compressed uint64 // frames compressed, each counted once
	Dropped    uint64 // ephemeral messages dropped because a connection was full
	Refused    uint64 // connections refused because of a limit or a failure of authentication

	RingBytes  int    // memory of retained messages, topics and publish IDs, which Config.MaxMemory limits
	TopicBytes int    // of that, the topics themselves
	IDBytes    int    // of that, publish IDs
	EvictedIDs uint64 // publish IDs that were forgotten before five minutes to stay within MaxMemory

	SubscriptionBytes int // estimated memory of subscriptions, which shares MaxMemory with RingBytes

	Asked   uint64 // subscription requests that this node sent to leaders
	Terms   uint64 // times that this node became the leader of a partition or changed its replica
	Epochs  uint64 // of those, with a new epoch
	Repairs uint64 // subscriptions renewed because a message from a peer was missing

	// Lagging is the number of clients for which a message has waited 10 s, or TopicOptions.MaxLag
	// if that is less. It is updated once a second, and leaves out Hub.Subscribe.
	Lagging int
}

// Stats returns a snapshot. It may be called at any time.
func (h *Hub) Stats() Stats {
	d := h.delivery.Count
	s := Stats{
		Conns:      int(h.admission.open.Load()),
		Lagging:    int(d.Lagging.Load()),
		Published:  h.count.published.Load(),
		Acked:      h.count.acked.Load(),
		Delivered:  d.Delivered.Load(),
		Fresh:      d.Fresh.Load(),
		Resumed:    d.Resumed.Load(),
		Gaps:       d.Gaps.Load(),
		Behind:     d.Behind.Load(),
		Refused:    h.count.refused.Load(),
		Conflated:  d.Conflated.Load(),
		Dropped:    d.Dropped.Load(),
		Compressed: h.pool.Deflations(),
	}

	h.delivery.WithLock(func() {
		s.Topics = len(h.delivery.Topics)
		s.SubscriptionBytes = int(d.Bytes.Load())
		s.Users = len(h.delivery.conns.byUser)
	})

	h.proto.mu.Lock()
	defer h.proto.mu.Unlock()
	if h.proto.node == nil {
		return s
	}

	n := h.proto.node.Stats()
	s.Settled = h.proto.node.Settled() && h.proto.brokerErrLocked() == nil
	s.Homes = n.Leading
	s.Solo = n.Solo
	s.Orphans = n.Leaderless
	s.Publishing = n.Publishing
	s.RingBytes = n.RingBytes
	s.Terms = n.Terms
	s.Epochs = n.Epochs
	s.Repairs = n.Repairs
	s.Asked = n.Requests
	s.TopicBytes = n.TopicBytes
	s.IDBytes = n.IDBytes
	s.EvictedIDs = n.EvictedIDs
	s.RingBytes += n.TopicBytes + n.IDBytes
	return s
}
