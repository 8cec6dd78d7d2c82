package s3store

import (
	"cmp"
	"crypto/sha256"
	"io"
	"math/bits"
	"sync"
)

const firstBuffer = 128 << 10 // bytes, for content of unknown size

// buffers holds unused upload buffers by the bit length of their capacity.
var buffers [64]sync.Pool

// newBuffer returns n bytes with arbitrary content.
func newBuffer(n int64) []byte {
	if b, ok := buffers[bits.Len64(uint64(n))].Get().(*[]byte); ok && int64(cap(*b)) >= n {
		return (*b)[:n]
	}
	return make([]byte, n)
}

// freeBuffer recycles b. It must not be called after a failed request, which may still read b.
func freeBuffer(b []byte) { buffers[bits.Len(uint(cap(b)))].Put(&b) }

// readFirst reads until r ends or it has one byte more than a part, and returns the SHA-256 if r
// ended. size is the expected length or 0. The buffer grows as needed, so small content takes little.
func readFirst(r io.Reader, size, partSize int64) (b, sum []byte, err error) {
	b = newBuffer(min(cmp.Or(size, firstBuffer), partSize) + 1)
	for n := 0; ; {
		m, ended, err := fill(r, b[n:])
		switch n += m; {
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

// fill reads until b is full or r ends. Unlike io.ReadFull, it tells the end of r from an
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
