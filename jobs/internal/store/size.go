package store

import "iter"

// maxStatementBytes bounds the data of a statement that inserts several jobs. A driver that
// interpolates arguments can double it by escaping, which still fits a max_allowed_packet of 4 MiB
// on MySQL. PostgreSQL's limit is 1 GiB.
const maxStatementBytes = 1 << 20

// size returns the bytes of the columns that differ within a run of InsertMany.
func (j *NewJob) size() int { return len(j.Kind) + len(j.Args) + len(j.UniqueKey) }

// size returns the bytes of the strings among the arguments.
func (r *row) size() (n int) {
	for _, arg := range r.args {
		if text, ok := arg.(string); ok {
			n += len(text)
		}
	}
	return n
}

// chunkBySize is like slices.Chunk, but also keeps each chunk within maxStatementBytes. A larger
// row has a chunk to itself.
func chunkBySize[T any](rows []T, maxRows int, size func(*T) int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		for rest := rows; len(rest) > 0; {
			n := 1
			for total := size(&rest[0]); n < min(len(rest), maxRows); n++ {
				total += size(&rest[n])
				if total > maxStatementBytes {
					break
				}
			}

			if !yield(rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}
