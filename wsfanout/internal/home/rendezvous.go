package home

import "slices"

// PartitionOf returns a topic's partition among n: the mixed FNV-1a hash of its name, modulo n. All
// nodes must agree on it, so it is part of the wire format.
func PartitionOf(topic string, n int) int {
	return int(mix(fnv1a(topic)) % uint64(n))
}

// rank returns the best node for a partition, and the best one other than self. The best node has
// the highest mix(hash(node) xor mix(partition+1)); the higher ID wins a tie.
func rank(part int, nodes []string, hashes []uint64, self string) (first, second string) {
	key := mix(uint64(part) + 1)
	var best, other uint64
	for i, id := range nodes {
		s := mix(hashes[i] ^ key)
		if outranks(id, s, first, best) {
			first = id
			best = s
		}
		if id != self && outranks(id, s, second, other) {
			second = id
			other = s
		}
	}
	return first, second
}

// outranks reports whether a node with a score beats the best one so far, which may be "".
func outranks(id string, score uint64, best string, bestScore uint64) bool {
	return best == "" || score > bestScore || (score == bestScore && id > best)
}

// rankBy is like rank, but uses an order that a test has set.
func rankBy(order, nodes []string, self string) (first, second string) {
	for _, id := range order {
		if !slices.Contains(nodes, id) {
			continue
		}
		if first == "" {
			first = id
		}
		if second == "" && id != self {
			second = id
		}
	}
	return first, second
}

func hashAll(nodes []string) []uint64 {
	hashes := make([]uint64, len(nodes))
	for i, id := range nodes {
		hashes[i] = fnv1a(id)
	}
	return hashes
}

// fnv1a returns the 64-bit FNV-1a hash of s.
func fnv1a(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := 0; i < len(s); i++ {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// mix is the finalizer of MurmurHash3: every bit of x changes about half of the bits of the result.
func mix(x uint64) uint64 {
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	x ^= x >> 33
	x *= 0xc4ceb9fe1a85ec53
	x ^= x >> 33
	return x
}
