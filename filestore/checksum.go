package filestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
)

// expectedSHA256 returns the checksum of the content that the store wrote, or nil if it has none.
func (o Object) expectedSHA256() []byte {
	if o.SHA256 != nil {
		return o.SHA256
	}
	return o.RecordedSHA256
}

// checkedReader reads a whole object. It returns ErrCorrupt instead of io.EOF if the content lacks
// the recorded size or checksum, so a Put that reads from it stores nothing.
type checkedReader struct {
	io.ReadCloser
	o    Object
	hash hash.Hash
	n    int64
}

func newCheckedReader(r io.ReadCloser, o Object) *checkedReader {
	return &checkedReader{ReadCloser: r, o: o, hash: sha256.New()}
}

// getChecked opens a whole object with a checkedReader.
func (s *Store) getChecked(ctx context.Context, key string) (io.ReadCloser, Object, error) {
	r, o, err := s.Get(ctx, key, nil)
	if err != nil {
		return nil, Object{}, err
	}
	return newCheckedReader(r, o), o, nil
}

func (c *checkedReader) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	c.hash.Write(b[:n])
	c.n += int64(n)
	if err != io.EOF {
		return n, err
	}

	const remedy = "restore the file, or store it again if it was changed on purpose"
	if c.n != c.o.Size {
		err = fmt.Errorf("%w: read %d bytes instead of %d", ErrCorrupt, c.n, c.o.Size)
	} else if want, got := c.o.expectedSHA256(), c.sum(); want != nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("%w: its checksum is %x instead of %x: %s", ErrCorrupt, got, want, remedy)
	}
	return n, err
}

// sum returns the SHA-256 of the bytes read so far.
func (c *checkedReader) sum() []byte { return c.hash.Sum(nil) }
