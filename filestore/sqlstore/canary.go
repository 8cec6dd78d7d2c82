package sqlstore

import (
	"context"
	"slices"
)

const canaryPrefix, quarantinePrefix = "!canary", "!quarantine"

// A canary detects stores whose downloads have no hold or pin: those of release 0.1.2, and those
// with Config.KeepUnused. It is a row of nines_file_versions with an expiry of zero. Only such a
// store deletes it, when it opens and then at least once per sweepInterval.
//
// A new canary proves nothing yet, unless the tables are new too. It therefore comes with a
// quarantine, which is a lease that nobody renews.
type canary struct{ db database }

func (c canary) place(ctx context.Context) error {
	_, err := c.db.exec(ctx, `INSERT INTO nines_file_versions (version,name,expires_us) VALUES (?,?,0)`,
		newMark(canaryPrefix).version, []byte(canaryPrefix))
	return err
}

// survives reports whether a canary has outlived its quarantine. It replaces one that is missing.
func (c canary) survives(ctx context.Context) (bool, error) {
	marks, err := query(ctx, c.db, scanValue[string], `SELECT name FROM nines_file_versions
		WHERE version<? AND (expires_us=0 OR expires_us>{now})`, []byte("!~"))
	if err != nil || slices.Contains(marks, canaryPrefix) {
		return err == nil && !slices.Contains(marks, quarantinePrefix), err
	}
	quarantine := newMark(quarantinePrefix)
	if err := quarantine.create(ctx, c.db, quarantinePrefix); err != nil {
		return false, err
	}
	return false, c.place(ctx)
}
