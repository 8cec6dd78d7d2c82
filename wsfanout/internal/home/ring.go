package home

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"
	"unsafe"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	// maxMarks is the number of epochs whose end a topic remembers after their records are trimmed.
	maxMarks = 16
	// recordOverhead is added to the ID and data of a record when a topic's limit is checked.
	recordOverhead = 96
	// A stored record begins with its size, arrival time, kind and ID length. These are the offsets
	// of the last three, and the length of that header.
	arrivedAt    = 4
	kindAt       = arrivedAt + 8
	idLengthAt   = kindAt + 1
	recordHeader = idLengthAt + 2
	// maxChunkSize bounds a chunk that holds more than one record.
	maxChunkSize = 16 << 10
)

func sizeOf(r *Record) int { return recordOverhead + len(r.ID) + len(r.Data) }

// A topicLog is the ring of one topic. Records are stored as bytes, which the garbage collector
// does not scan. Stored bytes never change, so the records that are handed out point into them.
type topicLog struct {
	name        string
	chunks      []chunk // oldest first; none is empty
	epochs      *epochs
	first       uint64 // offset of the record before the ring
	startOffset uint64 // offset at which the topic began
	lastUsed    time.Duration
	keep        wire.Retention

	count       uint32 // records in the ring
	uncommitted uint32 // how many of the newest records are not committed
	bytes       uint32 // the sum of sizeOf over the records
	sources     uint32 // bit i is set if backfillState.sources[i] may have older records
}

// A chunk holds consecutive records.
type chunk struct {
	data  []byte
	size  uint32 // allocated bytes, including those that were trimmed from data
	count uint32
}

// bytes returns the sum of sizeOf over the chunk's records.
func (c *chunk) bytes() int { return len(c.data) + int(c.count)*(recordOverhead-recordHeader) }

// epochs maps a topic's offsets to epochs. It never changes, and topics without ends share one.
type epochs struct {
	start Term       // the epoch of the position before the first record; zero until that record
	floor Term       // the copy's floorEpoch when the topic began; see matchesStart
	last  Term       // the epoch of all offsets after ends
	ends  []Position // the last offset of each earlier epoch, oldest first
}

var noEpochs = new(epochs)

// size returns the memory that belongs to one topic alone.
func (e *epochs) size() int {
	if len(e.ends) == 0 {
		return 0
	}
	return int(unsafe.Sizeof(*e)) + cap(e.ends)*int(unsafe.Sizeof(Position{}))
}

func (l *topicLog) setEpochs(e *epochs, u *usage) {
	u[forTopics] += e.size() - l.epochs.size()
	l.epochs = e
}

func (l *topicLog) last() uint64       { return l.first + uint64(l.count) }
func (l *topicLog) committed() uint64  { return l.last() - uint64(l.uncommitted) }
func (l *topicLog) startPos() Position { return Position{Epoch: l.epochs.start, Offset: l.startOffset} }
func (l *topicLog) base() Position     { return l.at(l.first) }
func (l *topicLog) lastPos() Position  { return l.at(l.last()) }

// neverWritten reports whether the topic has never had a record. Its position is then startOffset
// in the current epoch.
func (l *topicLog) neverWritten() bool { return l.epochs.last.IsZero() }

// at returns the position of an offset between first and last.
func (l *topicLog) at(offset uint64) Position {
	ends := l.epochs.ends
	epoch := l.epochs.last
	for i := len(ends) - 1; i >= 0 && offset <= ends[i].Offset; i-- {
		epoch = ends[i].Epoch
	}
	return Position{Epoch: epoch, Offset: offset}
}

// holds reports whether the ring has a position and everything after it.
func (l *topicLog) holds(p Position) bool {
	return p.Offset >= l.first && p.Offset <= l.last() && l.at(p.Offset) == p
}

// marks appends the last position of each remembered epoch to buf.
func (l *topicLog) marks(buf []Position) []Position {
	if l.last() == l.startOffset {
		return buf
	}
	return append(append(buf, l.epochs.ends...), l.lastPos())
}

// recordInfo returns the stored size and the arrival time of the record at the start of b.
func recordInfo(b []byte) (size int, arrived time.Duration) {
	return int(binary.LittleEndian.Uint32(b)), time.Duration(binary.LittleEndian.Uint64(b[arrivedAt:]))
}

// read returns the record at the start of b.
func (l *topicLog) read(b []byte, at Position) Record {
	size, _ := recordInfo(b)
	data := recordHeader + int(binary.LittleEndian.Uint16(b[idLengthAt:]))
	r := Record{Position: at, Kind: wire.Kind(b[kindAt]), ID: wire.Borrow(b[recordHeader:data]), Keep: l.keep}
	if data < size {
		r.Data = b[data:size:size]
	}
	return r
}

// each calls fn for the records after one offset up to another.
func (l *topicLog) each(after, to uint64, fn func(r Record, arrived time.Duration)) {
	if after >= to {
		return
	}

	// Find the chunk of the first record, searching from the newest one.
	i := len(l.chunks)
	offset := l.last()
	for i > 0 && offset > after {
		i--
		offset -= uint64(l.chunks[i].count)
	}

	for ; i < len(l.chunks); i++ {
		for b := l.chunks[i].data; len(b) > 0; {
			size, arrived := recordInfo(b)
			offset++
			if offset > after {
				fn(l.read(b, l.at(offset)), arrived)
			}
			if offset == to {
				return
			}
			b = b[size:]
		}
	}
}

// after returns the records after one offset up to another, with their ages.
func (l *topicLog) after(offset, to uint64, now time.Duration) []*Record {
	if offset >= to {
		return nil
	}

	values := make([]Record, 0, to-offset)
	records := make([]*Record, 0, to-offset)
	l.each(offset, to, func(r Record, arrived time.Duration) {
		r.Age = max(0, now-arrived)
		values = append(values, r)
		records = append(records, &values[len(values)-1])
	})
	return records
}

// window returns the committed records after an offset that w selects. It decodes more than w.Limit
// of them only to make up for gap records.
func (l *topicLog) window(offset uint64, w wire.Window, now time.Duration) []*Record {
	end := l.committed()
	if w.Before != 0 {
		end = min(end, w.Before-1)
	}

	for n := uint64(w.Limit) + 1; ; n *= 2 {
		after := offset
		to := end
		if w.Limit > 0 && end > offset+n && w.Newest {
			after = end - n
		} else if w.Limit > 0 && end > offset+n {
			to = offset + n
		}

		records := l.after(after, to, now)
		if first, last := w.Select(records); last-first < len(records) || (after == offset && to == end) {
			return records[first:last]
		}
	}
}

// before returns the highest offset from which the records up to end add up to size bytes, or the
// start of the ring if they are fewer.
func (l *topicLog) before(end uint64, size int) uint64 {
	if size <= 0 {
		return end
	}

	offset := l.last()
	for _, c := range slices.Backward(l.chunks) {
		offset -= uint64(c.count)
		if offset >= end {
			continue
		}
		c = c.prefix(end - offset)
		if c.bytes() < size {
			size -= c.bytes()
			continue
		}

		// The offset is in this chunk. Drop its oldest records for as long as the rest is enough.
		for {
			n, _ := recordInfo(c.data)
			c.data = c.data[n:]
			c.count = c.count - 1
			if c.bytes() < size {
				return offset
			}
			offset++
		}
	}
	return l.first
}

// prefix returns at most n records of the chunk, without room for more.
func (c chunk) prefix(n uint64) chunk {
	end := len(c.data)
	if n < uint64(c.count) {
		end = 0
		c.count = uint32(n)
		for range n {
			size, _ := recordInfo(c.data[end:])
			end += size
		}
	}
	c.data = c.data[:end:end]
	return c
}

// append stores a copy of the record that follows the last one, and returns the stored bytes.
func (l *topicLog) append(r *Record, arrived time.Duration, u *usage) []byte {
	// A record of a new epoch ends the previous one. Only ends below the ring may be forgotten.
	if e := l.epochs; r.Epoch != e.last {
		ends := e.ends
		for len(ends) >= maxMarks && ends[0].Offset < l.first {
			ends = ends[1:]
		}
		ends = slices.Concat(ends, []Position{l.lastPos()})
		l.setEpochs(&epochs{start: e.start, floor: e.floor, last: r.Epoch, ends: ends}, u)
	}

	// A new chunk has room for about a quarter of the ring, so a small topic stays small.
	size := recordHeader + len(r.ID) + len(r.Data)
	if k := len(l.chunks); k == 0 || cap(l.chunks[k-1].data)-len(l.chunks[k-1].data) < size {
		data := slices.Grow([]byte(nil), size*max(1, min(maxChunkSize, int(l.bytes)/4)/size))
		u[forRecords] += cap(data) - cap(l.chunks)*chunkStructSize
		l.chunks = append(l.chunks, chunk{data: data, size: uint32(cap(data))})
		u[forRecords] += cap(l.chunks) * chunkStructSize
	}

	c := &l.chunks[len(l.chunks)-1]
	b := binary.LittleEndian.AppendUint32(c.data, uint32(size))
	b = append(binary.LittleEndian.AppendUint64(b, uint64(arrived)), byte(r.Kind))
	b = binary.LittleEndian.AppendUint16(b, uint16(len(r.ID)))
	c.data = append(append(b, r.ID...), r.Data...)

	c.count++
	l.count++
	l.bytes += uint32(sizeOf(r))
	l.keep = r.Keep
	return c.data[len(c.data)-size:]
}

const chunkStructSize = int(unsafe.Sizeof(chunk{}))

// allocated returns the memory of the ring's records.
func (l *topicLog) allocated() int {
	n := cap(l.chunks) * chunkStructSize
	for i := range l.chunks {
		n += int(l.chunks[i].size)
	}
	return n
}

// oldest returns when the first committed record arrived, or never.
func (l *topicLog) oldest() time.Duration {
	if l.count == l.uncommitted {
		return never
	}
	_, arrived := recordInfo(l.chunks[0].data)
	return arrived
}

// trim drops committed records while the ring exceeds size or they arrived before a time.
func (l *topicLog) trim(size int, before time.Duration, u *usage) {
	empty := 0
	for l.count > l.uncommitted {
		c := &l.chunks[empty]
		if int(l.bytes)-c.bytes() >= size && l.count-c.count >= l.uncommitted {
			// The whole chunk goes, so its records need not be loaded.
			l.first += uint64(c.count)
			l.count -= c.count
			l.bytes -= uint32(c.bytes())
			empty++
			continue
		}

		n, arrived := recordInfo(c.data)
		if int(l.bytes) <= size && arrived >= before {
			break
		}
		l.first++
		l.count--
		l.bytes -= uint32(n - recordHeader + recordOverhead)
		c.data = c.data[n:]
		c.count--
		if c.count == 0 {
			empty++
		}
	}

	if empty == 0 {
		return
	}
	u[forRecords] -= l.allocated()
	if rest := l.chunks[empty:]; len(rest) <= cap(l.chunks)/4 { // Release the unused capacity.
		l.chunks = append([]chunk(nil), rest...)
	} else {
		l.chunks = slices.Delete(l.chunks, 0, empty)
	}
	u[forRecords] += l.allocated()
}

// reset empties the ring and continues it after an offset.
func (l *topicLog) reset(e *epochs, offset uint64, u *usage) {
	u[forRecords] -= l.allocated()
	l.setEpochs(e, u)
	l.chunks = nil
	l.first = offset
	l.count = 0
	l.uncommitted = 0
	l.bytes = 0
}

// prepend puts records before the ring. They follow base and end where the ring begins.
func (l *topicLog) prepend(base Position, records []*Record, now time.Duration, u *usage) {
	older := topicLog{epochs: l.epochs, first: base.Offset}
	if base.Epoch != l.epochs.last || len(l.epochs.ends) > 0 {
		older.epochs = &epochs{last: base.Epoch}
	}

	oldest := l.oldest()
	for _, r := range records {
		// Trimming goes by the arrival of the first record, so these must not seem newer than the
		// ring's.
		older.append(r, min(now-r.Age, oldest), new(usage))
	}
	if l.count == 0 && older.count > 0 {
		l.keep = older.keep
	}
	l.adopt(&older, u)
}

// adopt extends the ring downwards with the records of another one that holds its base.
func (l *topicLog) adopt(o *topicLog, u *usage) {
	// Take over the ends of the epochs below the ring.
	ends := slices.Clone(l.epochs.ends)
	for _, end := range o.epochs.ends {
		if end.Offset < l.first && !slices.ContainsFunc(ends, func(p Position) bool { return p.Offset == end.Offset }) {
			ends = append(ends, end)
		}
	}
	if e := *l.epochs; len(ends) > len(e.ends) {
		slices.SortFunc(ends, func(a, b Position) int { return cmp.Compare(a.Offset, b.Offset) })
		e.ends = ends
		l.setEpochs(&e, u)
	}

	// Count the chunks of o that have records below the ring. The last may overlap it, and is cut
	// below.
	n := 0
	for left := l.first - o.first; left > 0; n++ {
		left -= min(left, uint64(o.chunks[n].count))
	}
	if n == 0 {
		return
	}

	u[forRecords] -= l.allocated()
	l.chunks = slices.Concat(o.chunks[:n], l.chunks)
	left := l.first - o.first
	for i := range n {
		c := l.chunks[i].prefix(left)
		l.chunks[i] = c
		left -= uint64(c.count)
		l.count += c.count
		l.bytes += uint32(c.bytes())
	}
	l.first = o.first
	u[forRecords] += l.allocated()
}
