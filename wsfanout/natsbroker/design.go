package natsbroker

// This comment is an overview for people who change the package.
//
// One stream holds all topics, each under the subject STREAM.in.STORE.TOKEN, where STORE is the ID of
// the store and TOKEN the encoded topic. The stream republishes each message to STREAM.out.TOKEN,
// to which the followers subscribe. An entry's number is its sequence number in the stream.
//
// # Files
//
//   - broker.go, config.go: the Broker, its settings and its background checks.
//   - stream.go: creating the stream, and reading its state and single messages.
//   - append.go, read.go, follow.go: the operations on a topic.
//   - rollback.go: detecting that the stream has lost its newest messages.
//   - pipeline.go: sending the requests of concurrent callers together.
