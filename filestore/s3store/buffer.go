package s3store

import (
	"cmp"
	"crypto/sha256"
	"io"
	"math/bits"
	"slices"
	"sync"
	"weak"
)

const firstBuffer = 128 << 10 // bytes, for content of unknown size

// buffers holds unused upload buffers by the bit length of their capacity, until the next garbage
// collection. A sync.Pool would keep one for each processor and count them as live, which doubles
// the memory that an upload takes.
var buffers [64]struct {
	sync.Mutex
	free []weak.Pointer[[]byte]
}

// newBuffer returns n bytes with arbitrary content.
func newBuffer(n int64) []byte {
	class := &buffers[bits.Len64(uint64(n))]
	class.Lock()
	for last, v := range slices.Backward(class.free) {
		b := v.Value()
		class.free = class.free[:last]
		if b != nil && int64(cap(*b)) >= n {
			class.Unlock()
			return (*b)[:n]
		}
	}
	class.Unlock()

	return make([]byte, n)
}

// freeBuffer recycles b. It must not be called after a failed request, which may still read b.
func freeBuffer(b []byte) {
	if cap(b) == 0 {
		return
	}

	class := &buffers[bits.Len(uint(cap(b)))]
	class.Lock()
	defer class.Unlock()
	class.free = append(class.free, weak.Make(&b))
}

// readFirst reads until r ends or it has one byte more than a part, and returns the SHA-256 if r
// ended. size is the expected length or 0. The buffer grows as needed, so small content takes
// little.
func readFirst(r io.Reader, size, partSize int64) (b, sum []byte, err error) {
	b = newBuffer(min(cmp.Or(size, firstBuffer), partSize) + 1)
	for n := 0; ; {
		m, ended, err := fill(r, b[n:])
		n += m
		switch {
		case err != nil:
			return nil, nil, err
		case ended:
			return b[:n], new(sha256.Sum256(b[:n]))[:], nil
		case int64(n) > partSize:
			return b, nil, nil
		}

		larger := newBuffer(min(8*int64(n), partSize+1))
		copy(larger, b)
		freeBuffer(b)
		b = larger
	}
}

// fill reads until b is full or r ends. Unlike io.ReadFull, it distinguishes the end of r from an
// io.ErrUnexpectedEOF that r itself returns.
func fill(r io.Reader, b []byte) (n int, ended bool, err error) {
	for n < len(b) && err == nil {
		var m int
		m, err = r.Read(b[n:])
		n += m
	}

	if err == io.EOF {
		return n, true, nil
	}
	return n, false, err
}
