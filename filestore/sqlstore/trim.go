package sqlstore

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/wake"
)

const (
	minAllowance = 32 << 20        // bytes of old versions that are always left to the sweep
	trimDelay    = 3 * time.Second // gives downloads the time to place their hold
)

// A trimmer deletes old versions before their hour is over, if they take too much room. It considers
// only keys that this process has changed: other versions may belong to a restore in progress.
type trimmer struct {
	sweeper
	meter   *meter
	reading sync.Map     // the version of each download of this store, by its context
	changed sync.Map     // the set of keys that collect has yet to look at
	old     []oldVersion // oldest first
}

type oldVersion struct {
	version, key string
	chunks       int64
	found        time.Time
	foundMicros  int64 // by the database's clock
}

func (t *trimmer) run(ctx context.Context) {
	for rest := time.Second; backoff.Sleep(ctx, rest) == nil; {
		began := time.Now()
		err := t.collect(ctx)
		rest = min(time.Second/2+20*time.Since(began), 10*time.Second)
		if err == nil {
			err = t.trim(ctx)
		}
		if err != nil && ctx.Err() == nil {
			t.warn(err)
			rest = time.Minute
		}
	}
}

// collect finds the versions that the changed keys no longer name. It leaves out uploads in flight,
// which have an expiry.
func (t *trimmer) collect(ctx context.Context) error {
	keys, known := map[any]bool{}, map[string]bool{}
	for key := range t.changed.Range {
		t.changed.Delete(key)
		keys[key] = true
	}
	if len(keys) == 0 {
		return nil
	}
	if wake.Send(t.meter.changed); t.keep {
		return nil
	}
	found, err := query(ctx, t.db, func(rows *sql.Rows) (v oldVersion, err error) {
		v.found = time.Now()
		err = rows.Scan(&v.version, &v.key, &v.chunks, &v.foundMicros)
		return v, err
	}, `SELECT version,name,`+chunkCount+`,{now}
		FROM nines_file_versions WHERE expires_us IS NULL AND NOT `+isNamed)
	for _, v := range t.old {
		known[v.version] = true
	}
	t.old = append(t.old, slices.DeleteFunc(found, func(v oldVersion) bool {
		return !keys[v.key] || known[v.version]
	})...)
	return err
}

// trim deletes the oldest versions that no download needs, until the rest fits the allowance.
func (t *trimmer) trim(ctx context.Context) error {
	t.old = slices.DeleteFunc(t.old, func(v oldVersion) bool {
		return v.chunks == 0 || time.Since(v.found) > leaseTime
	})
	excess := -max(minAllowance, t.meter.Usage().Stored/4) / chunkSize
	for _, v := range t.old {
		excess += v.chunks
	}
	if excess <= 0 || time.Since(t.old[0].found) < trimDelay {
		return nil
	}
	free, err := t.unneeded(ctx)
	if len(free) == 0 {
		return cmp.Or(err, backoff.Sleep(ctx, min(time.Since(t.old[0].found)/20, trimDelay)))
	}
	defer wake.Send(t.meter.changed)
	// Small versions go in batches, because one trimmer must keep up with many writers.
	var batch []any
	for i, chunks := 0, int64(0); i < len(free) && excess > 0; i++ {
		batch, chunks = append(batch, []byte(free[i].version)), chunks+free[i].chunks
		if chunks >= min(sweepBatch, excess) || i == len(free)-1 {
			if err := t.remove(ctx, "1=1", batch...); err != nil {
				return err
			}
			for _, v := range free[i+1-len(batch) : i+1] {
				v.chunks = 0
			}
			excess, batch, chunks = excess-chunks, nil, 0
		}
	}
	return nil
}

// unneeded returns the old versions that no download needs now or can need later.
func (t *trimmer) unneeded(ctx context.Context) (free []*oldVersion, _ error) {
	began := time.Now()
	if safe, err := (canary{t.db}).survives(ctx); !safe {
		return nil, err
	}
	// Holds come first, because a download has its pin before it leaves its hold.
	holds, holdErr := query(ctx, t.db, scanValue[int64], `SELECT expires_us FROM nines_file_versions
		WHERE version<? AND name=? AND expires_us>{now} ORDER BY 1`, []byte("!~"), []byte(holdPrefix))
	// A version has 26 bytes, and its pins have a suffix.
	pins, err := query(ctx, t.db, scanValue[string], `SELECT DISTINCT SUBSTR(version,1,26)
		FROM nines_file_versions WHERE LENGTH(version)>26 AND expires_us>{now}`)
	err = cmp.Or(holdErr, err)
	for _, version := range t.reading.Range {
		pins = append(pins, version.(string))
	}
	for i, v := range t.old {
		held := len(holds) > 0 && holds[0] <= v.foundMicros+(trimDelay+leaseTime).Microseconds()
		if err == nil && !held && began.Sub(v.found) >= trimDelay && !slices.Contains(pins, v.version) {
			free = append(free, &t.old[i])
		}
	}
	return free, err
}
