package transfer

import (
	"bytes"
	"io"
)

// A Snapshot reads one version of an object, even after its key has been replaced or deleted. It
// stays valid when the reader that it came from is closed.
type Snapshot struct {
	Version string
	Size    int64
	Offset  int64 // of that reader's next byte

	// Open returns the bytes from start up to end, which must lie within the object. It is safe for
	// concurrent use.
	Open func(start, end int64) io.ReadCloser
}

// SnapshotOf returns the snapshot of a driver's reader, or nil if it has none. A wrapper that
// changes the content has its own reader, and so is never bypassed.
func SnapshotOf(r io.Reader) *Snapshot {
	if s, ok := r.(interface{ Snapshot() *Snapshot }); ok {
		return s.Snapshot()
	}
	return nil
}

// FromMemory returns a reader of content[start:end] that has a snapshot. content must not change.
func FromMemory(version string, content []byte, start, end int64) io.ReadCloser {
	return &memoryReader{version, content, end, bytes.NewReader(content[start:end])}
}

// memoryReader is the result of FromMemory.
type memoryReader struct {
	version string
	content []byte
	end     int64
	unread  *bytes.Reader
}

func (r *memoryReader) Read(b []byte) (int, error)         { return r.unread.Read(b) }
func (r *memoryReader) WriteTo(w io.Writer) (int64, error) { return r.unread.WriteTo(w) }
func (r *memoryReader) Close() error                       { return nil }

func (r *memoryReader) Snapshot() *Snapshot {
	return &Snapshot{
		Version: r.version,
		Size:    int64(len(r.content)),
		Offset:  r.end - int64(r.unread.Len()),
		Open:    func(start, end int64) io.ReadCloser { return FromMemory(r.version, r.content, start, end) },
	}
}
