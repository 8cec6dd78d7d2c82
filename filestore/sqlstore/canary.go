package sqlstore

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
)

// canaryTimeout bounds the delay of Open on a database whose writes hang.
const canaryTimeout = 5 * time.Second

// A canary detects the stores that need appends to keep the shorter version: those of releases
// 0.1.2 and 0.1.3, which cannot follow a link, and those with Config.KeepUnused.
//
// It is a row of nines_file_versions that expired when it was placed. Only those stores delete it,
// when they open and then at least once per sweepInterval.
//
// Until it has survived for an hour, the trimmer relies on the canary of 0.1.3. That one also lets
// 0.1.3 delete what this store is reading without a record, so the store keeps a suspension for as
// long as it exists.
//
// Errors are ignored: the user may lack the right to write, and the sweep reports other failures.
type canary struct {
	db         database
	keep       bool  // Config.KeepUnused
	suspension lease // has no version while none is needed
}

// maintain places the canary if it is missing, and makes this store known to the others. The canary
// of new tables counts as old at once, because no other store can have been reading them.
func (c *canary) maintain(ctx context.Context, newTables bool) {
	ctx = connbudget.Housekeeping(ctx)
	m, err := readMarkers(ctx, c.db)
	if err != nil {
		return
	}

	// The canary of 0.1.3 stays, under a suspension, while the trimmer needs it. Otherwise it is
	// deleted, which stops the early deletions of that release, and only then does the suspension
	// end.
	needsOldCanary := !c.keep && !m.allFollowLinks
	if needsOldCanary && len(m.oldCanaries) > 0 {
		c.suspend(ctx)
	} else if c.remove(ctx, m.oldCanaries...) {
		c.endSuspension(ctx)
	}

	switch {
	case c.keep:
		c.remove(ctx, m.canaries...)
	case newTables:
		c.place(ctx, "1")
	case len(m.canaries) == 0:
		c.place(ctx, "{now}")
	}
}

// place inserts a canary whose expiry is an SQL expression.
func (c *canary) place(ctx context.Context, expiry string) {
	_, _ = c.db.exec(ctx, `INSERT INTO nines_file_versions (version,name,expires_us)
		VALUES (?,?,`+expiry+`)`, []byte(canaryName+rand.Text()[:16]), []byte(canaryName))
}

// remove deletes markers, and reports whether all are gone.
func (c *canary) remove(ctx context.Context, versions ...string) bool {
	for _, version := range versions {
		_, err := c.db.exec(ctx, `DELETE FROM nines_file_versions WHERE version=?`, []byte(version))
		if err != nil {
			return false
		}
	}
	return true
}

// suspend stops the early deletions of release 0.1.3 for the next leaseTime.
func (c *canary) suspend(ctx context.Context) {
	if c.suspension.version != nil {
		extended, err := c.suspension.extend(ctx, c.db)
		if extended || err != nil {
			return
		}
	}

	c.suspension = newLease(suspensionPrefix + rand.Text()[:16])
	_ = c.suspension.create(ctx, c.db, quarantineName)
}

// endSuspension lets release 0.1.3 free room again at once after a rollback.
func (c *canary) endSuspension(ctx context.Context) {
	if c.suspension.version != nil && c.remove(ctx, string(c.suspension.version)) {
		c.suspension = lease{}
	}
}
