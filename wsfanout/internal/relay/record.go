package relay

import (
	"encoding/binary"
	"errors"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// version is the first byte of every entry. An entry with another one is from a newer hub.
const version = 1

var errEntry = errors.New("relay: entry is not of this version")

// encode encodes a record as an entry. floor is the log's floor for its first record, and otherwise
// 0.
func encode(r *home.Record, floor uint64) []byte {
	b := make([]byte, 0, len(r.Data)+len(r.ID)+len(r.Epoch.Node)+32)
	b = append(b, version)
	b = binary.AppendUvarint(b, r.Epoch.N)
	b = appendText(b, r.Epoch.Node)
	b = binary.AppendUvarint(b, r.Offset)
	b = binary.AppendUvarint(b, floor)
	b = appendText(b, r.ID)
	return append(b, r.Data...)
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// decode decodes an entry. One with offset 0 is an ephemeral message.
func decode(b []byte) (r *home.Record, floor uint64, err error) {
	if len(b) == 0 || b[0] != version {
		return nil, 0, errEntry
	}

	d := decoder{b: b[1:]}
	r = &home.Record{Kind: wire.Data}
	r.Epoch.N = d.number()
	r.Epoch.Node = d.text()
	r.Offset = d.number()
	floor = d.number()
	r.ID = d.text()
	r.Data = d.b

	if d.bad {
		return nil, 0, errEntry
	}
	if r.Offset == 0 {
		r.Kind = wire.Ephemeral
	}
	return r, floor, nil
}

// offsetOf returns the offset of an entry, or 0 if it cannot be decoded.
func offsetOf(b []byte) uint64 {
	if r, _, err := decode(b); err == nil {
		return r.Offset
	}
	return 0
}

// A decoder reads the fields of an entry or a ticket. After an error it returns zero values, so the
// caller checks bad only once, at the end.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.b)
	if size <= 0 {
		d.b = nil
		d.bad = true
		return 0
	}
	d.b = d.b[size:]
	return n
}

func (d *decoder) text() string {
	n := d.number()
	if n > uint64(len(d.b)) {
		d.b = nil
		d.bad = true
		return ""
	}
	s := string(d.b[:n])
	d.b = d.b[n:]
	return s
}
