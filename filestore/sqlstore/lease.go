package sqlstore

import (
	"context"
	"database/sql"
	"log/slog"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

const (
	leaseTime     = time.Hour
	renewInterval = 5 * time.Minute
	sweepInterval = 10 * time.Minute
	sweepBatch    = 32 // chunks in one statement
)

// A lease keeps the chunks of a version that no file names: one that is still being written, or
// that was replaced or deleted while it is being read. It is a row of nines_file_versions.
type lease struct {
	version []byte
	renewed time.Time
}

func newLease(version string) lease { return lease{[]byte(version), time.Now()} }

func (l *lease) create(ctx context.Context, db database, name string) error {
	_, err := db.exec(ctx, `INSERT INTO nines_file_versions (version,name,expires_us)
		VALUES (?,?,{now}+?)`, l.version, []byte(name), leaseTime.Microseconds())
	return err
}

// renew extends the lease if that is due, unless it has expired or the version is published.
func (l *lease) renew(ctx context.Context, db database) error {
	if time.Since(l.renewed) < renewInterval {
		return nil
	}
	l.renewed = time.Now()
	_, err := db.exec(ctx, `UPDATE nines_file_versions SET expires_us={now}+?
		WHERE version=? AND expires_us>{now}`, leaseTime.Microseconds(), l.version)
	return err
}

// extend renews a lease even if it has expired, and reports whether that succeeded.
func (l *lease) extend(ctx context.Context, db database) bool {
	l.renewed = time.Now()
	found, _ := db.exec(ctx, `UPDATE nines_file_versions SET expires_us={now}+? WHERE version=?`,
		leaseTime.Microseconds(), l.version)
	return found
}

// A sweeper deletes unused chunks. Any number of them may work on one database.
type sweeper struct {
	db   database
	log  *slog.Logger
	keep bool // Config.KeepUnused
}

func (s sweeper) run(ctx context.Context) {
	for {
		if err := s.sweep(ctx); err != nil && ctx.Err() == nil {
			s.warn(err)
		}
		if backoff.Sleep(ctx, backoff.Delay(0, sweepInterval, sweepInterval)) != nil {
			return
		}
		if !s.keep { // The quarantine should be over before a trimmer needs it.
			_, _ = canary{s.db}.survives(ctx) // The sweep reports a failing database.
		}
	}
}

func (s sweeper) warn(err error) {
	s.log.Warn("cannot delete unused chunks of files", "table", "nines_file_chunks", "error", err)
}

// isNamed is the condition that a file names a row of nines_file_versions.
const isNamed = `EXISTS (SELECT 1 FROM nines_files f
	WHERE f.name=nines_file_versions.name AND f.version=nines_file_versions.version)`

// sweep starts the leases of the versions that were replaced or deleted, and removes those whose
// lease has expired. It clears the expiry of a version whose row in nines_files was restored.
func (s sweeper) sweep(ctx context.Context) error {
	type due struct {
		version       []byte
		leased, named bool
	}
	scan := func(rows *sql.Rows) (d due, err error) {
		err = rows.Scan(&d.version, &d.leased, &d.named)
		return d, err
	}
	expired := "expires_us<={now}"
	if !s.keep {
		expired += " AND expires_us<>0" // not a canary
	}
	for {
		page, err := query(ctx, s.db, scan, `SELECT version,expires_us IS NOT NULL,`+isNamed+`
			FROM nines_file_versions
			WHERE `+expired+` OR (expires_us IS NOT NULL)=(`+isNamed+`) LIMIT 1000`)
		if err != nil || len(page) == 0 {
			return err
		}
		for _, d := range page {
			switch {
			case d.named:
				_, err = s.db.exec(ctx,
					`UPDATE nines_file_versions SET expires_us=NULL WHERE version=?`, d.version)
			case d.leased:
				err = s.remove(ctx, "expires_us<={now}", d.version)
			default:
				_, err = s.db.exec(ctx, `UPDATE nines_file_versions SET expires_us={now}+?
					WHERE version=? AND expires_us IS NULL`, leaseTime.Microseconds(), d.version)
			}
			if err != nil {
				return err
			}
		}
	}
}

// among returns the condition that a row has one of versions, which are the next arguments.
func among(versions []any) string {
	return `version IN (?` + strings.Repeat(",?", len(versions)-1) + `)`
}

// remove deletes each version for which an SQL condition holds and that no file names. It first
// makes the expiry negative, so that nothing can renew or publish it, even if the clock is set back.
func (s sweeper) remove(ctx context.Context, condition string, versions ...any) error {
	found, err := s.db.exec(ctx, `UPDATE nines_file_versions SET expires_us=-1-ABS(COALESCE(expires_us,0))
		WHERE `+among(versions)+` AND `+condition+` AND NOT `+isNamed, versions...)
	if err != nil || !found {
		return err
	}
	ended, err := query(ctx, s.db, scanValue[any], `SELECT version FROM nines_file_versions
		WHERE expires_us<0 AND `+among(versions)+` AND NOT `+isNamed, versions...)
	if err != nil || len(ended) == 0 {
		return err
	}
	if err = s.deleteChunks(ctx, sweepBatch, ended...); err == nil {
		_, err = s.db.exec(ctx, `DELETE FROM nines_file_versions WHERE `+among(ended), ended...)
	}
	return err
}

// deleteChunks deletes all chunks of versions, at most batch of each in one statement.
func (s sweeper) deleteChunks(ctx context.Context, batch int64, versions ...any) error {
	for {
		began := time.Now()
		first, err := query(ctx, s.db, scanValue[int64],
			`SELECT n FROM nines_file_chunks WHERE `+among(versions)+` ORDER BY n LIMIT 1`, versions...)
		if err != nil || len(first) == 0 {
			return err
		}
		_, err = s.db.paced(ctx, chunkSize, func() (bool, error) {
			return s.db.exec(ctx, `DELETE FROM nines_file_chunks WHERE n<? AND `+among(versions),
				append([]any{first[0] + batch}, versions...)...)
		})
		if err != nil {
			return err
		}
		// The rest leaves the database to others.
		if err := backoff.Sleep(ctx, time.Since(began)); err != nil {
			return err
		}
	}
}
