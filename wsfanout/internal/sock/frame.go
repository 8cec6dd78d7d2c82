package sock

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// The opcodes of RFC 6455, and the bit of the first byte that marks a compressed message.
const (
	opText   = 0x1
	opBinary = 0x2
	opClose  = 0x8
	opPing   = 0x9
	opPong   = 0xa
	rsv1     = 0x40
)

// A Frame is a complete server WebSocket frame, ready to be written. It is immutable, so all
// sockets may share it.
type Frame struct {
	b     []byte
	forms atomic.Pointer[forms] // nil until a socket needs another form
}

// forms holds the other encodings of a frame. Each is created on first use, and is the frame itself
// if the encoding would not shorten it.
type forms struct {
	compressOnce, binaryOnce, memoOnce sync.Once
	compressed, binary                 *Frame
	memo                               any // see Memo
}

// otherForms returns f.forms, which it creates on first use.
func (f *Frame) otherForms() *forms {
	if f.forms.Load() == nil {
		f.forms.CompareAndSwap(nil, &forms{})
	}
	return f.forms.Load()
}

// formOf returns f in the form that the socket's client has negotiated.
func (s *Socket) formOf(f *Frame) *Frame {
	if s.binary.Load() && frame.HasEncodedData(f.b) {
		f = f.binaryForm()
	}
	if s.deflate && s.translator.Load() == nil { // acceptLocked compresses a translation
		f = s.pool.deflated(f)
	}
	return f
}

// binaryForm returns the form of f for sockets that take binary frames. All of them share it.
func (f *Frame) binaryForm() *Frame {
	o := f.otherForms()
	o.binaryOnce.Do(func() {
		o.binary = f
		if b := frame.ToBinary(f.Payload()); b != nil {
			o.binary = newFrame(opBinary, b)
		}
	})
	return o.binary
}

// Text returns the frame of one text message. The payload is copied.
func Text(payload []byte) *Frame { return newFrame(opText, payload) }

// Len returns the frame's size on the wire in bytes.
func (f *Frame) Len() int { return len(f.b) }

// Payload returns the frame without its header. The caller must not change it.
func (f *Frame) Payload() []byte {
	switch f.b[1] {
	case 126:
		return f.b[4:]
	case 127:
		return f.b[10:]
	}
	return f.b[2:]
}

// CloseStatus returns the code and reason of a close frame, and false for any other frame.
func (f *Frame) CloseStatus() (code int, reason string, ok bool) {
	if f.b[0]&0xf != opClose {
		return 0, "", false
	}
	if b := f.Payload(); len(b) >= 2 {
		return int(binary.BigEndian.Uint16(b)), string(b[2:]), true
	}
	return 1005, "", true
}

// SetText initializes a zero Frame as a text message. It saves Text's allocation of the Frame.
func (f *Frame) SetText(payload []byte) { f.b = encode(opText, payload) }

func newFrame(op byte, payload []byte) *Frame { return &Frame{b: encode(op, payload)} }

// encode returns a final, unmasked frame. The length of the payload takes 7, 16 or 64 bits.
func encode(op byte, payload []byte) []byte {
	b := make([]byte, 0, len(payload)+10)
	b = append(b, 0x80|op)
	switch n := len(payload); {
	case n <= 125:
		b = append(b, byte(n))
	case n <= 0xffff:
		b = append(b, 126)
		b = binary.BigEndian.AppendUint16(b, uint16(n))
	default:
		b = append(b, 127)
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return append(b, payload...)
}

var deflaters = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // fails only for an invalid level
	return w
}}

// deflated returns the form of f for sockets that use permessage-deflate. There is no context
// takeover, so all of them share it.
func (p *Pool) deflated(f *Frame) *Frame {
	op := f.b[0] & 0xf
	if (op != opText && op != opBinary) || len(f.b) < p.cfg.CompressMin {
		return f
	}

	o := f.otherForms()
	o.compressOnce.Do(func() {
		p.deflations.Add(1)
		o.compressed = f

		payload := f.Payload()
		var out bytes.Buffer
		w := deflaters.Get().(*flate.Writer)
		defer deflaters.Put(w)
		w.Reset(&out)
		_, err := w.Write(payload)
		if err == nil {
			err = w.Flush()
		}

		// RFC 7692 omits the last four bytes of the flushed stream.
		if b, ok := bytes.CutSuffix(out.Bytes(), []byte{0, 0, 0xff, 0xff}); err == nil && ok && len(b) < len(payload) {
			o.compressed = newFrame(op|rsv1, b)
		}
	})
	return o.compressed
}

// Deflations returns the number of frames that have been compressed.
func (p *Pool) Deflations() uint64 { return p.deflations.Load() }

// closeFrame returns a close frame. It truncates the reason to valid UTF-8 that fits a control
// frame.
func closeFrame(code int, reason string) *Frame {
	const limit = 123
	for len(reason) > limit || !utf8.ValidString(reason) {
		reason = reason[:min(limit, len(reason)-1)]
	}
	return newFrame(opClose, append(binary.BigEndian.AppendUint16(nil, uint16(code)), reason...))
}

// frameLen returns the length of the unmasked frame at the start of b, or false if its header is
// incomplete.
func frameLen(b []byte) (int, bool) {
	if len(b) < 2 {
		return 0, false
	}
	switch n := int(b[1] & 0x7f); n {
	case 126:
		if len(b) < 4 {
			return 0, false
		}
		return 4 + int(binary.BigEndian.Uint16(b[2:])), true
	case 127:
		if len(b) < 10 {
			return 0, false
		}
		return 10 + int(binary.BigEndian.Uint64(b[2:])), true
	default:
		return 2 + n, true
	}
}
