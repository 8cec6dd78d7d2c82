package redisbroker

// This comment is an overview for people who change the package.
//
// A topic's log is one Redis list, which only the script log.lua writes. The script publishes each
// entry on a channel of the same name. Begin with that file: it has the stored formats, and explains
// how a loss of data leads to a new epoch.
//
// # Files
//
//   - broker.go, config.go: the Broker, its settings and its checks of the server.
//   - log.go: the operations on a log, as requests to the script.
//   - batch.go: sending concurrent requests together.
//   - follow.go, session.go: the subscriptions to channels, and their connections.
//   - fence.go: calling the script on servers that refuse INFO in scripts.
//   - deposed.go: finding the writes that went to a master that had been replaced.
//   - trim.go: removing expired messages from a full server.
