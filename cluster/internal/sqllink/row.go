package sqllink

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"math/bits"
	"net/netip"
	"time"
)

// row is one row of the table.
type row struct {
	channel, seq int64
	data         []byte
}

// span selects the rows of a channel with numbers from first to last.
type span struct{ channel, first, last int64 }

// mailbox returns the value of the channel column under which a process finds its opening rows. It
// is negative, unlike the ID of a channel.
func mailbox(cluster string, addr netip.AddrPort) int64 {
	sum := sha256.Sum256([]byte(cluster + "\x00" + addr.String()))
	return int64(binary.BigEndian.Uint64(sum[:]) | 1<<63)
}

// The data of an opening row is formatVersion and then the opener's address as text.
const formatVersion = 1

var errFormat = errors.New("a row of the table is malformed")

func encodeOpening(from netip.AddrPort) []byte { return from.AppendTo([]byte{formatVersion}) }

func parseOpening(r row) (from netip.AddrPort, err error) {
	if len(r.data) == 0 || r.data[0] != formatVersion || r.seq <= 0 || r.seq%2 != 0 {
		return from, errFormat
	}
	return netip.ParseAddrPort(string(r.data[1:]))
}

// The data of any other row is one byte of flags, the number of the last row that the sender has
// read, and frames. A frame is its kind, a stream ID, a length and that many bytes. Numbers are
// unsigned varints. Unknown flags and kinds are ignored.
const (
	flagUrgent   = 1 << iota // more rows are likely to follow soon
	flagNotified             // the sender has also sent a notification
	flagLast                 // the sender has closed the channel
	flagPushes               // the sender accepts pushes, and pushes every row to a peer that does too
)

// statementTimeFlags returns the upper half of the flags, which is the number of bits in the
// milliseconds that the sender's statements take.
func statementTimeFlags(d time.Duration) byte {
	return byte(bits.Len64(uint64(d.Milliseconds()))) << 4
}

// statementTimeOf reverses statementTimeFlags, rounding down.
func statementTimeOf(flags byte) time.Duration {
	return time.Duration(1<<(flags>>4)/2) * time.Millisecond
}

const (
	frameOpen = iota
	frameData
	frameClose
	frameDatagram
)

// message is the decoded data of a row.
type message struct {
	flags  byte
	ack    int64
	frames []frame
}

type frame struct {
	kind   byte
	stream uint64
	data   []byte
}

func encodeHeader(flags byte, ack int64) []byte {
	return binary.AppendUvarint([]byte{flags}, uint64(ack))
}

func (f frame) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, f.kind), f.stream)
	return append(binary.AppendUvarint(b, uint64(len(f.data))), f.data...)
}

// parseMessage decodes the data of a row. The frames point into b.
func parseMessage(b []byte) (m message, err error) {
	number := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			err = errFormat
			return 0
		}
		b = b[n:]
		return v
	}

	if len(b) == 0 {
		return m, errFormat
	}
	m.flags = b[0]
	b = b[1:]
	m.ack = int64(number())

	for err == nil && len(b) > 0 {
		var f frame
		f.kind = b[0]
		b = b[1:]
		f.stream = number()
		size := number()
		if size > uint64(len(b)) {
			return m, errFormat
		}
		f.data = b[:size]
		b = b[size:]
		m.frames = append(m.frames, f)
	}
	return m, err
}
