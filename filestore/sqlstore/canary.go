package sqlstore

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
)

const (
	// canaryName starts the version of a canary. The rest is random, so that a dump can be loaded
	// into tables that already have one.
	canaryName = "!appends"

	// trimmerCanary starts the version of the canary of release 0.1.3, which has an expiry of zero.
	// That release deletes replaced content early once such a row has survived for an hour, and
	// spares only the downloads that it has recorded itself.
	trimmerCanary = "!canary"

	// canaryTimeout bounds the delay of Open on a database whose writes hang.
	canaryTimeout = 5 * time.Second
)

// A canary detects the stores that need appends to keep the shorter version: those of releases
// 0.1.2 and 0.1.3, which cannot follow a link, and those with Config.KeepUnused.
//
// It is a row of nines_file_versions that expired when it was placed. Only those stores delete it,
// when they open and then at least once per sweepInterval.
type canary struct {
	db   database
	keep bool // Config.KeepUnused
}

// tend places the canary if it is missing, and deletes the canaries that are meant to detect this
// store. It writes only if one of these is due. The canary of new tables counts as old at once,
// because no other store can have been reading them.
//
// Errors are ignored: the user may lack the right to write, and the sweep reports other failures.
func (c canary) tend(ctx context.Context, newTables bool) {
	ctx = connbudget.Housekeeping(ctx)
	// No file's version starts with "!".
	versions, err := query(ctx, c.db, scanValue[string],
		`SELECT version FROM nines_file_versions WHERE version<?`, []byte("!~"))
	if err != nil {
		return
	}
	exists := false
	for _, version := range versions {
		isCanary := strings.HasPrefix(version, canaryName)
		exists = exists || isCanary
		if isCanary && c.keep || strings.HasPrefix(version, trimmerCanary) {
			_, _ = c.db.exec(ctx, `DELETE FROM nines_file_versions WHERE version=?`, []byte(version))
		}
	}
	switch {
	case c.keep:
	case newTables:
		c.place(ctx, "1")
	case !exists:
		c.place(ctx, "{now}")
	}
}

// place inserts a canary whose expiry is an SQL expression.
func (c canary) place(ctx context.Context, expiry string) {
	_, _ = c.db.exec(ctx, `INSERT INTO nines_file_versions (version,name,expires_us)
		VALUES (?,?,`+expiry+`)`, []byte(canaryName+rand.Text()[:16]), []byte(canaryName))
}

// survives reports whether a canary is older than leaseTime. A negative expiry means that a sweep
// is deleting it.
func (c canary) survives(ctx context.Context) (bool, error) {
	found, err := query(ctx, c.db, scanValue[int], `SELECT 1 FROM nines_file_versions
		WHERE version BETWEEN ? AND ? AND expires_us>0 AND expires_us<={now}-?`,
		[]byte(canaryName), []byte(canaryName+"~"), leaseTime.Microseconds())
	return len(found) > 0, err
}
