package home

// groupWindow is the number of messages that GroupByShard reorders at once. It bounds how long a
// shard stays locked for one frame.
const groupWindow = 256

// GroupByShard reorders the messages of a frame so that those of one shard are adjacent, and the
// caller locks each shard once for them. The messages of a shard keep their order, and none moves
// past a message that only the Node can receive. Partitions are independent, so the result is the
// same as in the original order. GroupByShard may run concurrently with any other method.
func (n *Node) GroupByShard(messages []Message) {
	const maxShards = 16
	if len(messages) < 4 || len(n.shards) > maxShards {
		return
	}

	var (
		window [groupWindow]Message
		shards [groupWindow]uint8
	)
	for len(messages) > 0 {
		// This is a counting sort of one window, which ends early at a message without a shard.
		var next [maxShards + 1]int // after the sums below, the next index for each shard
		size := 0
		for ; size < min(len(messages), groupWindow); size++ {
			s := n.ShardFor(messages[size])
			if s == nil {
				break
			}
			window[size] = messages[size]
			shards[size] = uint8(s.index)
			next[s.index+1]++
		}

		for i := range maxShards {
			next[i+1] += next[i]
		}
		for i, s := range shards[:size] {
			messages[next[s]] = window[i]
			next[s]++
		}

		messages = messages[max(size, 1):]
	}
}
