package mirror

import (
	"bufio"
	"compress/gzip"
	"io"
)

// paddedGzip reads a gzip stream whose members may be followed by zero bytes. bsdtar pads its
// standard output to whole blocks in this way.
type paddedGzip struct {
	in     *bufio.Reader
	member *gzip.Reader
}

func newPaddedGzip(r io.Reader) (*paddedGzip, error) {
	in := bufio.NewReader(r)
	member, err := gzip.NewReader(in)
	return &paddedGzip{in, member}, err
}

func (z *paddedGzip) Read(b []byte) (int, error) {
	for {
		// Without this, the reader would take the padding for the header of another member.
		z.member.Multistream(false)
		n, err := z.member.Read(b)
		if err != io.EOF {
			return n, err
		}
		if n > 0 {
			return n, nil
		}
		if err := z.nextMember(); err != nil {
			return 0, err
		}
	}
}

// nextMember skips any zero bytes and starts the next member. It returns io.EOF if there is none.
func (z *paddedGzip) nextMember() error {
	for {
		c, err := z.in.ReadByte()
		if err != nil {
			return err
		}
		if c != 0 {
			_ = z.in.UnreadByte() // It cannot fail after ReadByte.
			return z.member.Reset(z.in)
		}
	}
}
