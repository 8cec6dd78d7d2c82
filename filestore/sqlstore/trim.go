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
	keep    bool         // Config.KeepUnused
	changed sync.Map     // the set of keys that collect has yet to look at
	old     []oldVersion // oldest first
}

type oldVersion struct {
	version, key string
	chunks       int64
	found, due   time.Time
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
		v.found, v.due = time.Now(), time.Now().Add(trimDelay)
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
	for i, v := range t.old {
		if excess <= 0 || time.Now().Before(v.due) {
			continue
		}
		// Holds come first, because a download has its pin before it leaves its hold.
		if held, err := t.held(ctx, v); held || err != nil {
			return cmp.Or(err, backoff.Sleep(ctx, min(time.Since(v.found)/20, 10*time.Second)))
		}
		t.old[i].due = time.Now().Add(trimDelay)
		pinned, err := t.db.hasLease(ctx, v.version, "expires_us>{now}")
		if err == nil && !pinned {
			if err = t.remove(ctx, []byte(v.version), "1=1"); err == nil {
				excess, t.old[i].chunks = excess-v.chunks, 0
				wake.Send(t.meter.changed)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// held reports whether a download without a pin may need v, or any version that was found later.
func (t *trimmer) held(ctx context.Context, v oldVersion) (bool, error) {
	if safe, err := (canary{t.db}).survives(ctx); !safe {
		return true, err
	}
	return t.db.hasLease(ctx, holdPrefix, "expires_us>{now} AND expires_us<=?",
		v.foundMicros+(trimDelay+leaseTime).Microseconds())
}
