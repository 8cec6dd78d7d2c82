package sqlstore

import (
	"context"
	"database/sql"
	"math"
	"strings"
)

// A marker is a row of nines_file_versions that stands for no content. Its version is one of these
// prefixes and a random suffix, so that a dump can be loaded into tables that already have one. No
// file's version starts with "!".
const (
	canaryName = "!appends"

	// oldCanaryName is the canary of release 0.1.3, which has an expiry of zero. Releases 0.1.2 and
	// 0.1.4 delete it, and so does any store with Config.KeepUnused.
	oldCanaryName = "!canary"

	// quarantineName is a lease that 0.1.3 places with a new canary, which proves nothing until the
	// lease expires. That release deletes nothing early while any lease has this name.
	quarantineName = "!quarantine"

	// suspensionPrefix starts the version of a lease of this release that is named quarantineName.
	suspensionPrefix = "!suspension"

	// holdName is a lease that 0.1.3 places for the downloads that have just begun.
	holdName = "!hold"
)

// markers summarizes the marker rows. Times are in microseconds by the database's clock.
type markers struct {
	now                   int64    // zero if there is no marker
	canaries, oldCanaries []string // their versions
	firstHold             int64    // when the oldest hold was placed, or math.MaxInt64

	// allFollowLinks says that a canary has survived for leaseTime.
	allFollowLinks bool
	// othersRecord says that the canary of 0.1.3 has survived its quarantine. Every store then either
	// follows links or records its downloads.
	othersRecord bool
}

// readMarkers reads all marker rows with one query. After an error, the result allows no deletion.
func readMarkers(ctx context.Context, db database) (markers, error) {
	type marker struct {
		version     string
		expiry, now int64 // A negative expiry means that a sweep is deleting the row.
	}
	scan := func(rows *sql.Rows) (r marker, err error) {
		err = rows.Scan(&r.version, &r.expiry, &r.now)
		return r, err
	}

	found, err := query(ctx, db, scan,
		`SELECT version,COALESCE(expires_us,-1),{now} FROM nines_file_versions WHERE version<?`, []byte("!~"))
	if err != nil {
		return markers{}, err
	}

	m := markers{firstHold: math.MaxInt64}
	quarantined := false
	for _, r := range found {
		m.now = r.now
		switch {
		case strings.HasPrefix(r.version, canaryName):
			m.canaries = append(m.canaries, r.version)
			survived := r.expiry > 0 && r.expiry <= r.now-leaseTime.Microseconds()
			m.allFollowLinks = m.allFollowLinks || survived
		case strings.HasPrefix(r.version, oldCanaryName) && r.expiry == 0:
			m.oldCanaries = append(m.oldCanaries, r.version)
		case strings.HasPrefix(r.version, quarantineName) && r.expiry > r.now:
			quarantined = true
		case strings.HasPrefix(r.version, holdName) && r.expiry > r.now:
			m.firstHold = min(m.firstHold, r.expiry-leaseTime.Microseconds())
		}
	}

	m.othersRecord = len(m.oldCanaries) > 0 && !quarantined
	return m, nil
}
