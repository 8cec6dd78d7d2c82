package cache

import "encoding/binary"

// invalidation is the message that removes entries on another node. Its wire format is one of:
//
//	opKeys, then each key with its length as a uvarint
//	opAll
//	opPrefix, then the prefix
//	opTags, then the tags in the format of keys
//
// The format is binary because keys may be any bytes, such as hashes. JSON would alter keys that
// are not UTF-8, and the receiver would then remove nothing.
type invalidation struct {
	keys   []string
	tags   bool // keys holds tags
	prefix string
	all    bool
}

const (
	opKeys   = 1
	opAll    = 2
	opPrefix = 3
	opTags   = 4
)

func (m invalidation) encode() []byte {
	switch {
	case m.all:
		return []byte{opAll}
	case m.prefix != "":
		return append([]byte{opPrefix}, m.prefix...)
	}

	b := []byte{opKeys}
	if m.tags {
		b[0] = opTags
	}
	for _, key := range m.keys {
		b = append(binary.AppendUvarint(b, uint64(len(key))), key...)
	}
	return b
}

// decodeInvalidation parses a message. One that it does not understand may come from a later
// release, and invalidates all entries, which is always safe.
func decodeInvalidation(b []byte) (m invalidation) {
	if len(b) > 1 && b[0] == opPrefix {
		return invalidation{prefix: string(b[1:])}
	}
	if len(b) == 0 || (b[0] != opKeys && b[0] != opTags) {
		return invalidation{all: true}
	}

	m.tags = b[0] == opTags
	for b = b[1:]; len(b) > 0; {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return invalidation{all: true}
		}
		end := n + int(size)
		m.keys = append(m.keys, string(b[n:end]))
		b = b[end:]
	}
	return m
}
