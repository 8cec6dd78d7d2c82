package sqlstore

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/wake"
)

// The downloads of release 0.1.3 rely on these values.
const (
	minAllowance = 32 << 20        // bytes of copies that stay, even for a download without a record
	recordDelay  = 3 * time.Second // gives a download the time to write its record
)

const (
	trimInterval = time.Second / 2

	// trimTimeout leaves a copy to the sweep when the links that its readers would need expire soon.
	trimTimeout = leaseTime - sweepInterval
)

// A trimmer limits the copies that this store's appends leave while a store of release 0.1.3 may be
// open. It deletes a copy only when that release would have. It is idle at all other times.
type trimmer struct {
	sweeper sweeper
	meter   *meter
	added   chan struct{}

	mu     sync.Mutex
	copies []keptCopy // oldest first
}

// A keptCopy is a version that has a link, and still has its chunks.
type keptCopy struct {
	version        string
	chunks         int64
	replaced       time.Time
	replacedMicros int64 // by the database's clock
}

// add hands a copy to the trimmer.
func (t *trimmer) add(c keptCopy) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.copies = append(t.copies, c)
	wake.Send(t.added)
}

// forget drops the copies that which selects, without deleting their chunks.
func (t *trimmer) forget(which func(keptCopy) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.copies = slices.DeleteFunc(t.copies, which)
}

// excess returns the copies, and by how many chunks they exceed the allowance.
func (t *trimmer) excess() (copies []keptCopy, chunks int64) {
	allowance := max(minAllowance, t.meter.Usage().Stored/4)

	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.copies {
		chunks += c.chunks
	}
	return slices.Clone(t.copies), chunks - allowance/chunkSize
}

// run trims while the copies exceed the allowance, and otherwise waits for a new copy.
func (t *trimmer) run(ctx context.Context) {
	for pause := trimInterval; backoff.Sleep(ctx, pause) == nil; {
		t.forget(func(c keptCopy) bool { return time.Since(c.replaced) > trimTimeout })
		pause = trimInterval

		copies, excess := t.excess()
		if excess <= 0 {
			select {
			case <-ctx.Done():
			case <-t.added:
			}
			continue
		}

		if err := t.trim(ctx, copies, excess); err != nil && ctx.Err() == nil {
			t.sweeper.warn(err)
			pause = 10 * time.Second
		}
	}
}

// trim deletes the oldest copies that no download needs, until excess chunks are gone. Small ones
// go in batches, because one trimmer must keep up with many writers.
func (t *trimmer) trim(ctx context.Context, copies []keptCopy, excess int64) error {
	free, err := t.unneeded(ctx, copies)
	for err == nil && excess > 0 && len(free) > 0 {
		var n int
		var chunks int64
		for ; n < len(free) && chunks < min(sweepBatch, excess); n++ {
			chunks += free[n].chunks
		}

		err = t.remove(ctx, free[:n])
		free = free[n:]
		excess -= chunks
	}
	return err
}

// unneeded returns the copies that no download of release 0.1.3 has recorded or can still record.
func (t *trimmer) unneeded(ctx context.Context, copies []keptCopy) ([]keptCopy, error) {
	copies = slices.DeleteFunc(copies, func(c keptCopy) bool { return time.Since(c.replaced) < recordDelay })
	if len(copies) == 0 {
		return nil, nil
	}

	// Holds come first, because a download has its pin before it leaves its hold.
	m, err := readMarkers(ctx, t.sweeper.db)
	if !m.othersRecord && !m.allFollowLinks {
		return nil, err
	}

	// A pin is a lease whose version is the 26 bytes of the pinned one and a suffix.
	pinned, err := query(ctx, t.sweeper.db, scanValue[string], `SELECT DISTINCT SUBSTR(version,1,26)
		FROM nines_file_versions WHERE LENGTH(version)>26 AND expires_us>{now}`)
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(copies, func(c keptCopy) bool {
		held := m.firstHold <= c.replacedMicros+recordDelay.Microseconds()
		return held || slices.Contains(pinned, c.version)
	}), nil
}

// remove deletes the chunks of copies, except where a failover has undone the append and its link.
func (t *trimmer) remove(ctx context.Context, copies []keptCopy) error {
	var versions []any
	var longest int64
	for _, c := range copies {
		versions = append(versions, []byte(c.version))
		longest = max(longest, c.chunks)
	}

	among := `version IN (?` + strings.Repeat(",?", len(versions)-1) + `)`
	statement := fmt.Sprintf(`DELETE FROM nines_file_chunks WHERE %[1]s AND n<? AND version IN
		(SELECT v.version FROM nines_file_versions v WHERE v.%[1]s AND SUBSTR(v.name,1,%[2]d)=?)`,
		among, len(linkPrefix))

	db := t.sweeper.db
	for n := int64(0); n < longest; n += sweepBatch {
		args := slices.Concat(versions, []any{n + sweepBatch}, versions, []any{[]byte(linkPrefix)})
		_, err := db.paced(ctx, chunkSize, func() (bool, error) { return db.exec(ctx, statement, args...) })
		if err != nil {
			return err
		}
	}

	t.forget(func(c keptCopy) bool { return slices.Contains(copies, c) })
	wake.Send(t.meter.changed)
	return nil
}
