package filestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"sync"
	"time"
)

// The journal is an object of the target. It holds journalHeader and then 24 bytes for each key:
// the results of journalKey and pairOf. It is only a cache: an entry that is lost or damaged
// matches nothing, and Copy then compares the contents.
const (
	journalName   = Reserved + "copied"
	journalHeader = "nines copied 1\n"

	journalInterval = 10 * time.Second // shortest time between two saves during a Copy
)

// journal remembers which versions of the source and the target were found equal, for objects that
// lack a checksum on one side. Versions are compared instead of times, because neither two clocks
// nor the time of a renamed file tell which content is newer.
type journal struct {
	target Driver
	load   sync.Once // A Copy of objects with checksums never reads the journal.

	mu      sync.Mutex
	entries map[[8]byte]journalEntry
	changed bool      // entries differs from the stored journal
	saveAt  time.Time // zero while a save is in flight
}

// journalEntry records the result of pairOf for the versions of one key that were found equal.
type journalEntry struct {
	pair [16]byte
	used bool // by this Copy
}

// journalKey identifies a key in the journal.
func journalKey(key string) [8]byte {
	sum := sha256.Sum256([]byte(key))
	return [8]byte(sum[:])
}

// pairOf identifies an object of the source together with its copy. It leaves out the time of the
// copy, which Put does not report exactly.
func pairOf(source, target Object) [16]byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %d %q %d %x %q %x", source.Key, source.Size,
		source.Version, source.Modified.UnixNano(), source.SHA256, target.Version, target.SHA256))
	return [16]byte(sum[:])
}

// needsJournal reports whether two objects can be compared by their versions but not by checksums.
func needsJournal(source, target Object) bool {
	lacksChecksum := source.SHA256 == nil || target.SHA256 == nil
	return lacksChecksum && source.Version != "" && target.Version != ""
}

// journalEntrySize is the length of a result of journalKey and one of pairOf.
const journalEntrySize = 8 + 16

// read loads the entries. It runs before any other use of them.
func (j *journal) read(ctx context.Context) {
	j.entries = map[[8]byte]journalEntry{}
	j.saveAt = time.Now().Add(journalInterval)

	r, _, err := j.target.Get(ctx, journalName, &GetOptions{})
	if err != nil {
		return
	}
	defer r.Close()

	b, _ := io.ReadAll(r) // The entries before a failure are valid.
	b, ok := bytes.CutPrefix(b, []byte(journalHeader))
	if !ok {
		return
	}
	for ; len(b) >= journalEntrySize; b = b[journalEntrySize:] {
		j.entries[[8]byte(b)] = journalEntry{pair: [16]byte(b[8:])}
	}
}

// has reports whether the two objects were found equal before.
func (j *journal) has(ctx context.Context, source, target Object) bool {
	if !needsJournal(source, target) {
		return false
	}

	j.load.Do(func() { j.read(ctx) })
	key := journalKey(source.Key)
	pair := pairOf(source, target)

	j.mu.Lock()
	defer j.mu.Unlock()
	if j.entries[key].pair != pair {
		return false
	}
	j.entries[key] = journalEntry{pair, true}
	return true
}

// note records whether two objects are equal. It saves the journal from time to time, so that an
// interrupted Copy loses little.
func (j *journal) note(ctx context.Context, source, target Object, equal bool) {
	if !needsJournal(source, target) {
		return
	}

	j.load.Do(func() { j.read(ctx) })
	key := journalKey(source.Key)
	pair := pairOf(source, target)

	j.mu.Lock()
	j.changed = j.changed || (j.entries[key].pair == pair) != equal
	delete(j.entries, key)
	if equal {
		j.entries[key] = journalEntry{pair, true}
	}

	// Clearing saveAt keeps the other workers from starting a save of their own.
	due := !j.saveAt.IsZero() && time.Now().After(j.saveAt)
	if due {
		j.saveAt = time.Time{}
	}
	j.mu.Unlock()

	if due {
		j.save(ctx, false)
	}
}

// journalRestFactor spaces the saves of a large journal, so that they take at most about 5 % of the
// time.
const journalRestFactor = 20

// save writes the journal if it has changed. With prune, it drops the entries that this Copy has
// not used. A failure only costs the next Copy time, so it does not fail this one.
func (j *journal) save(ctx context.Context, prune bool) {
	began := time.Now()

	j.mu.Lock()
	b := []byte(journalHeader)
	for key, e := range j.entries {
		if e.used || !prune {
			b = append(append(b, key[:]...), e.pair[:]...)
		} else {
			j.changed = true
		}
	}
	changed := j.changed
	j.changed = false
	j.mu.Unlock()

	var err error
	if changed && ctx.Err() == nil {
		_, err = j.target.Put(ctx, journalName, bytes.NewReader(b), &PutOptions{Size: int64(len(b))})
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	j.changed = j.changed || err != nil
	j.saveAt = time.Now().Add(max(journalInterval, journalRestFactor*time.Since(began)))
}
