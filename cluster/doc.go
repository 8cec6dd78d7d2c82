// Package cluster tells each process of a service which other processes are running, reports their
// health, and carries ordered messages between them. The nodes find each other through a database,
// a DNS name or a list of addresses. They use one port for TCP and UDP, or none with [SQLLinks].
//
//	node, err := cluster.New(cluster.Config{
//		ClusterName: "production",
//		Discovery:   cluster.SQLDiscovery(db),
//		Keys:        [][]byte{key}, // from cluster.ParseKey; the same on all nodes
//	})
//	if err != nil {
//		return err
//	}
//	node.Handle("greet", func(ctx context.Context, from string, name []byte) ([]byte, error) {
//		return append([]byte("hello, "), name...), nil
//	})
//	go node.Run(context.Background())
//	defer node.Shutdown(context.Background())
//
//	replies := node.Gather(ctx, "greet", []byte("world")) // one reply from each member
//
// [Node.Request] calls the handler of a single member, and returns that handler's result:
//
//	node.Handle("upper", func(ctx context.Context, from string, word []byte) ([]byte, error) {
//		if len(word) == 0 {
//			return nil, errors.New("the word is empty") // the caller gets a *RemoteError
//		}
//		return bytes.ToUpper(word), nil
//	})
//
//	ctx, cancel := context.WithTimeout(ctx, time.Second) // Request waits for a failed member
//	defer cancel()
//	response, err := node.Request(ctx, node.Owner("world", nil), "upper", []byte("world"))
//
// The package is not a consensus system. [Node.Alive] is one node's view, and views differ while
// nodes cannot communicate. [Node.Owner] divides work that may run twice among the members of that
// view. Use package election for work that must happen only once. Messages are kept in memory only.
//
// The [guide] shows the ways to send, and the [reference] covers deployment, failure detection and
// readiness. For troubleshooting, see [operations]. Package clustertest runs nodes on a simulated
// network.
//
// # Lifecycle
//
// Call [New], run [Node.Run] in a goroutine, and call [Node.Shutdown] at the end. Processes with
// the same ClusterName, Discovery and Keys join automatically. No network fault ends Run.
//
// All methods are safe for concurrent use, including from handlers and hooks. Methods that send
// with a context wait for Run to start. After Run has ended they return [ErrClosed]. Some
// goroutines of the gossip library exit a few seconds after Run.
//
// # Identity
//
// Each start of a process gets a version 7 UUID, so the lowest ID belongs to the oldest process. A
// starting node raises its ID above those of its peers if its clock is behind theirs, so a wrong
// clock keeps no node from starting. The ID does not change afterwards, even when the node rejoins.
// Names and addresses may be reused at any time.
//
// # Member states
//
// [Node.Fate] returns the state of a member. The first three states are part of Alive.
//
//	alive     it is reachable
//	suspect   its link is down, and no verdict has been reached
//	draining  it takes no new work
//	failed    no node receives anything from it, or it has no working link to this node
//	dead      its port refuses connections, and nothing shows that it is running
//	left      it has shut down gracefully
//
// Only left is final. A dead member becomes failed if it responds to a datagram, a peer reaches it
// or its discovery row advances. Both become alive again when their link works.
//
// # Guarantees
//
// The [reference] states how long failure detection takes with each [Profile].
//
//   - A killed process whose port refuses connections becomes dead on all nodes, without waiting
//     for a timeout.
//   - A stopped or disconnected process becomes failed. So does one that responds to datagrams but
//     cannot carry messages.
//   - Views merge after connectivity returns.
//   - Alive is nil until the node has contacted its peers, for at most 1.5 s after Run starts. With
//     SQLDiscovery, a first view without a running member would lose messages. The node therefore
//     waits about 5 s more for a silent database or a silent listed process, and up to a minute for
//     one that responds slowly. Of two processes that start together, the one that registers later
//     finds the other first.
//   - A joining member's tags are known when it enters Alive, unless its link takes more than
//     500 ms. With TLS it always needs a link first. A node that is ready knows the flags.
//   - A graceful leave is known for 24 hours, also to nodes that missed it or started later.
//   - After its process was paused, a node disregards the silence of its peers. It is not ready
//     until a peer acknowledges it or a grace period has passed.
//   - Messages from one sender to one topic are handled in order, one at a time and at most once,
//     across reconnections and relays. If any are lost, both nodes are notified: see
//     [Node.HandleLoss].
//   - A node queues at most 64 MiB for each peer, and 4 MiB from each peer and lane for its
//     handlers. A slow handler delays only its own senders.
//   - [Node.PostBulk] does not delay other traffic. Responses of up to 256 KiB overtake queued
//     messages, so a handler can send a request to the sender of its message.
//   - With Keys, only their holders can join, read or forge traffic.
//
// # Not guaranteed
//
//   - A failed or dead process may still be running and using the database. A process can also be
//     paused between calling Check and acting on the result. Use fencing for exclusive work.
//   - A process that crashes may not have handled the messages that it received.
//   - There is no order between topics, or between Post and PostBulk.
//   - Handlers on two nodes that send requests to each other can block each other when both
//     queues are full. Give such requests a deadline.
//   - Members are trusted. A node accepts each datagram at most once, but a recorded datagram can
//     be replayed to a process that has not seen it. See the [security policy].
//
// # Limits
//
// Every pair of nodes has a connection, so a cluster should have tens of nodes, not thousands.
// Payloads are limited to 64 MiB and topics to 255 bytes. A node has at most 16 tags, and a cluster
// at most 64 flags.
//
// [guide]: https://github.com/nines-go/nines/blob/main/docs/cluster.md
// [reference]: https://github.com/nines-go/nines/blob/main/docs/reference/cluster.md
// [operations]: https://github.com/nines-go/nines/blob/main/docs/operations.md
// [security policy]: https://github.com/nines-go/nines/blob/main/SECURITY.md
package cluster
