// Package forward runs an HTTP request on the node that holds its session, connection or task:
//
//	sessions, err := forward.New(node, "sessions", mux, nil) // with package ha, app.Forwarder
//	...
//	server := &http.Server{Handler: sessions.Route(func(r *http.Request) (string, error) {
//		return r.URL.Query().Get("node"), nil // "" is this node
//	})}
//	err = nines.Run(ctx, nines.Config{Server: server, Parts: []any{node, sessions.Part()}})
//
// Requests travel over the cluster's links, with streamed bodies, trailers and upgrades, so they
// need no port. The program decides which node holds what. The [guide] has recipes for that.
// [Forwarder.Serve] forwards one request from inside a handler.
//
// # Guarantees
//
//   - A call of Serve runs the handler at most once. If it returns an error, the handler has not run.
//   - A request for this node uses neither a link nor the database.
//   - A client that goes away cancels the context of the handler.
//   - A draining node accepts requests until its servers stop. Its shutdown then waits for forwarded
//     requests and ends their streams as it does for its own.
//   - A request never visits the same forwarder on the same node twice.
//   - The number of requests between nodes is limited, and so is the data that each one buffers.
//
// # Not guaranteed
//
//   - The node's ID gives no rights, and any client can name any node. Authenticate in the handler.
//   - After [ErrNoNode], the node may still run beyond a network partition, or be shutting down. If
//     two owners would do harm, take over through a mutex, and fence the writes.
//   - The state of a node is not moved when the node stops.
//
// [guide]: https://github.com/nines-go/nines/blob/main/docs/stateful-servers.md
package forward
