package outbox

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

const (
	// shareAge is how long the rows of a gap are kept for other clients.
	shareAge = 30 * time.Second
	// maxSharedBytes bounds the memory of those rows.
	maxSharedBytes = 32 << 20
	// rowOverhead is the estimated memory of a row or a gap, apart from payloads.
	rowOverhead = 512
)

// A gapKey identifies the gaps that lack the same rows.
type gapKey struct {
	topic, after string
	at           wsfanout.Position
	since        int64           // in Unix seconds
	end          cursor.Position // the end of the hub's log; zero if the caller is not a hub
	mayPostpone  bool            // the result may be delivery.ErrPostponed
}

// A gapRead is one reading of a gap's rows.
type gapRead struct {
	number uint64
	done   chan struct{} // closed when the other fields are set
	missed missedRows
	err    error
}

// sharedReads lets clients with the same gap share one reading of the table.
//
// A reading has every message up to the end that the hub's log had when it began, and the log
// supplies the rest. It is therefore good for as long as that end stays the same. If the end is
// unknown, a caller can use only a reading that began after its call.
type sharedReads struct {
	mu    sync.Mutex
	reads map[gapKey]*gapRead
	begun uint64 // the number of readings so far
	bytes int    // of the finished readings in reads
}

// do returns the result of read, or that of another caller with the same key.
func (s *sharedReads) do(ctx context.Context, key gapKey, read func() (missedRows, error)) (missedRows, error) {
	s.mu.Lock()
	arrival := s.begun
	for r := s.reads[key]; r != nil; r = s.reads[key] {
		s.mu.Unlock()
		select {
		case <-r.done:
		case <-ctx.Done():
			return missedRows{}, ctx.Err()
		}
		// Share the result if it began after this call or the end of the log is known; see
		// sharedReads.
		if r.err != errAbandoned && (r.number > arrival || !key.end.IsZero()) {
			return r.missed, r.err
		}
		s.mu.Lock()
	}

	s.begun++
	r := &gapRead{number: s.begun, done: make(chan struct{}), err: errAbandoned}
	s.reads[key] = r
	s.mu.Unlock()

	defer s.finish(key, r)
	missed, err := read()
	if err == nil || ctx.Err() == nil {
		r.missed = missed
		r.err = err
	}
	return missed, err
}

// errAbandoned is the result of a reading whose caller has gone. Another caller repeats it.
var errAbandoned = errors.New("abandoned")

// finish wakes the callers that wait for a reading, and keeps it if later ones can use it.
func (s *sharedReads) finish(key gapKey, r *gapRead) {
	size := rowOverhead
	for _, row := range r.missed.rows {
		size += rowOverhead + row.size
	}
	for _, record := range r.missed.records {
		size += rowOverhead + len(record.Data)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	close(r.done)

	// A result stays good only while the end of the log is the same, so that end must be known. An
	// unfilled gap is a result too, but after any other error the next caller reads again.
	failed := r.err != nil && !errors.Is(r.err, wsfanout.ErrUnfilled)
	if key.end.IsZero() || failed || s.bytes+size > maxSharedBytes {
		delete(s.reads, key)
		return
	}

	s.bytes += size
	time.AfterFunc(shareAge, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.bytes -= size
		delete(s.reads, key)
	})
}
