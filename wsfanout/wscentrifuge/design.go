package wscentrifuge

// This comment is an overview for people who change the package.
//
// The hub serves a Centrifuge client like one of its own, and a session translates in both directions
// through the interfaces of package gateway. A client's commands become the hub's calls and frames
// (session.Calls). The hub's frames become replies and pushes (session.Translate).
//
// # Files
//
//   - handler.go: the endpoint, and the data that callbacks get through their context.
//   - session.go, encoding.go, codes.go: the translation of the hub's frames and codes.
//   - commands.go, subscribe.go: the client's commands.
//   - channel.go: the states of a subscription, and how each SDK learns a new epoch.
//   - token.go, presence.go: subscription tokens, and presence by connection.
