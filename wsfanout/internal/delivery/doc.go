// Package delivery writes the records of the topic protocol to one node's sockets. It holds the
// subscribers, their locks and the presence tracker, and reaches the protocol through [Upstream].
//
// # The problem
//
// The protocol produces the records of a topic once, in order, and must never wait for a socket.
// Each subscriber takes them at its own pace. A slow subscriber must delay no other and cost little
// memory, and a topic with many subscribers must not delay one with few. Whatever a subscriber
// misses, it must learn of.
//
// Delivery therefore keeps no queue of records for a subscriber, only its position. A subscriber
// that keeps up gets each record as it arrives. One whose socket is full is passed over, and reads
// the protocol's ring from its position when the socket has drained.
//
// # Terms
//
//   - A client is a connection, and a subscriber is its subscription to one topic. A subscriber is
//     attaching, live, behind or filling; see subscriberState.
//   - The engine is the state machine of the protocol: package home or package relay. The ring is
//     its buffer of a topic's retained records on this node.
//   - An event is an output of the engine: a home.Answer, which is its response to an Attach, or a
//     home.Deliver, which holds new records.
//   - A step is an event or a function that runs with all of delivery locked; see [Delivery].
//   - A topic is large if it has more than batchSize subscribers. A batch is the delivery of one of
//     its events to some of them.
//   - A client is paused while the hub withholds its messages; see [Client.Paused].
//   - A subscriber is in replay if the hub has put it behind, by a resume, a fill or a pause.
//   - A subscriber that is behind becomes slow if its client holds up a write, unless it is in replay
//     or its policy is Resume; see detectSlowLocked.
//   - A gap is a range of records that a subscriber does not get from the ring. A fill is the
//     messages that the application's FillGap supplies for it. They follow the report of the gap.
//   - A page is a run of records from the outbox that directly follow a position. It prevents a gap.
//   - A Told topic is one whose subscribers are notified of changes of presence. Its roster is the
//     complete list of its users.
//
// # Invariants
//
//  1. Each record up to a subscriber's position has been queued for its socket, skipped with a frame
//     that says so, or covered by the report of a gap.
//  2. The events of a topic are handled in the order in which they were enqueued, whichever queues
//     they pass through.
//  3. A subscriber gets a new ID whenever it attaches. An answer, a fill or a page for an earlier ID
//     is ignored.
//  4. Nothing waits for a socket, for FillGap or for a page while it holds a lock of delivery.
//  5. The holder of only one shard changes only that shard's topics and subscribers, and does not
//     call Upstream.
//
// The locks are taken in this order: Delivery.exec, the exec of each Shard by index, the protocol's
// locks, and last Delivery.stepsMu or Shard.mu, which guard only the queues.
//
// # Subscribing
//
// Every subscription begins in [Delivery.AttachLocked], whether a client, the server or
// Hub.Subscribe requests it. Its only refusal is for the client's limit of topics. A [Topic] keeps
// the [Options] that came with its first subscriber, until its last one has left.
//
// # The path of a message
//
// While it holds its own lock, the protocol appends a message to the queue of the topic's shard
// ([Delivery.EnqueueInShard]). The same goroutine then releases that lock and delivers the queue
// ([Delivery.FlushShard]). Each record is encoded once, and all sockets share the frame.
//
// The event of a large topic only moves to the topic's own queue. [Delivery.ServeLarge] delivers
// those queues in rotation, one batch at a time, and other events pass between the batches. When
// delivery does not keep up, its producers wait: for the lock if a queue exceeds MaxQueuedSteps, and
// in [Delivery.ThrottlePublisher] and [Delivery.ThrottlePeer] for large topics.
//
// # Catching up
//
// Several policies apply to a subscriber that is behind. catchUpLocked takes them in this order:
//
//  1. A paused client gets nothing.
//  2. The frames of a fill go first, because the client counts those that the gap has announced.
//  3. A subscriber whose lag has reached Options.MaxLag skips to the topic's end, with a gap.
//  4. The rest of a page is sent.
//  5. With DropGap, a slow subscriber skips to the topic's end, with a gap.
//  6. The subscriber reads the ring. With Conflate, it gets only the newest record of each key if it
//     is slow or in replay.
//  7. If its position has left the ring, it skips to the end with DropGap, unless it is in replay.
//     With Resume, it reads a page if there is a store. Otherwise its connection is closed, or it
//     attaches again so that the engine resumes it or reports the gap; see overrunLocked.
//
// With Disconnect, the connection is closed as soon as the subscriber is slow.
//
// # Files
//
//   - delivery.go, shard.go: the queues of steps and of messages, and their locks.
//   - localtopic.go: a topic's subscribers, and the batches of large topics.
//   - client.go, subscriber.go: a connection, and the state machine of a subscription.
//   - serversub.go: subscriptions by the server, and those that begin with the last messages.
//   - policy.go, lag.go: the SlowPolicy, ephemeral messages and MaxLag.
//   - gap.go, gapfill.go, postpone.go: gaps, and the workers that call FillGap.
//   - filled.go, fillframes.go: the records that would repeat a fill, and the sharing of its frames.
//   - paging.go: pages from the outbox.
//   - envelope.go, framecache.go: the data of a record, and its frame.
//   - roster.go: presence.
//   - traffic.go, probe.go: a topic's message rate, and access for the hub's tests.
package delivery
