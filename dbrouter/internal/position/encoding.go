package position

import (
	"encoding/binary"
	"slices"
)

// Format is a binary encoding of positions. Session tokens contain them, so none may change.
type Format int

const (
	// Compact has two varints per stream: the stream and its last number.
	Compact Format = iota
	// Full has three varints per interval: the stream, the last number and the first number.
	Full
)

// IsCompact reports whether p has neither gaps nor tags, which the Compact format requires.
func (p Position) IsCompact() bool {
	return !slices.ContainsFunc(p, func(i interval) bool { return i.first != 1 || i.tagged })
}

// Append appends the encoding of p to b.
func (p Position) Append(b []byte, f Format) []byte {
	for _, i := range p {
		b = binary.AppendUvarint(binary.AppendUvarint(b, i.stream), i.last)
		if f == Full {
			b = binary.AppendUvarint(b, i.first)
		}
	}
	return b
}

// Parse decodes the result of Append. The encoding does not say whether it is a PostgreSQL
// position; wal does.
func Parse(b []byte, f Format, wal bool) (p Position, ok bool) {
	read := func(v *uint64) bool {
		var n int
		*v, n = binary.Uvarint(b)
		b = b[max(n, 0):]
		return n > 0
	}

	for len(b) > 0 {
		i := interval{first: 1, wal: wal}
		if !read(&i.stream) || !read(&i.last) || (f == Full && !read(&i.first)) {
			return nil, false
		}

		secondLSN := wal && len(p) > 0
		if i.first == 0 || i.last < i.first-1 || secondLSN {
			return nil, false
		}

		if i.last >= i.first { // MariaDB's sequence number 0 stands for no transaction
			p = append(p, i)
		}
	}
	return normalize(p), true
}
