package sqlstore

import (
	"context"
	"errors"
	"io/fs"

	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/db/expiring"
)

// renameOnPostgres is the transaction of Rename as one statement. $1 is the old name. It does nothing
// if the file is replaced after it has begun, because it might not see the new version's row.
const renameOnPostgres = `WITH gone AS (DELETE FROM nines_files
		WHERE name=$1 AND version=(SELECT version FROM nines_files WHERE name=$1) RETURNING *),
	named AS (UPDATE nines_file_versions SET name=$2 WHERE version=(SELECT version FROM gone))
	INSERT INTO nines_files (name,version,size,sha256,modified_us,attributes,content)
	SELECT $2,version,size,sha256,{now},attributes,content FROM gone` + onConflictReplace

// renameOnMySQL is that transaction for a new name that is free.
const renameOnMySQL = `UPDATE nines_files f LEFT JOIN nines_file_versions v ON v.version=f.version
	SET f.name=?,f.modified_us={now},v.name=? WHERE f.name=?`

// Rename gives a file's row another name. Its version's row must get that name in the same
// transaction, or the sweep would take the chunks for unused; see isNamed. The file gets a new time,
// because it may replace a newer one that a client has cached.
func (d *driver) Rename(ctx context.Context, from, to string) error {
	if from == to {
		return errors.ErrUnsupported
	}
	defer d.noteChange(ctx)

	inOneStatement := func(statement string, args ...any) (bool, error) {
		return d.db.decide(ctx, func(ctx context.Context, q expiring.Querier) (bool, error) {
			return d.db.affects(ctx, q, statement, args...)
		})
	}

	switch d.db.Dialect {
	case dialect.Postgres:
		if moved, err := inOneStatement(renameOnPostgres, []byte(from), []byte(to)); err != nil || moved {
			return err
		}
	case dialect.MySQL: // Deleting a missing row locks a gap, and moves to neighboring names would deadlock.
		moved, err := inOneStatement(renameOnMySQL, []byte(to), []byte(to), []byte(from))
		if err == nil && !moved {
			return fs.ErrNotExist
		}
		if !dialect.Is(err, dialect.Duplicate) {
			return err
		}
	}

	_, err := d.db.awaitWrite(ctx, func(ctx context.Context) (bool, error) {
		return true, d.db.Transact(ctx, func(q expiring.Querier) error {
			return d.renameInTx(ctx, q, []byte(from), []byte(to))
		})
	})
	if dialect.Is(err, dialect.Duplicate) {
		return errors.ErrUnsupported // Another writer has just created to again.
	}
	return err
}

func (d *driver) renameInTx(ctx context.Context, q expiring.Querier, from, to []byte) error {
	if _, err := d.db.affects(ctx, q, `DELETE FROM nines_files WHERE name=?`, to); err != nil {
		return err
	}

	moved, err := d.db.affects(ctx, q, `UPDATE nines_files SET name=?,modified_us={now} WHERE name=?`, to, from)
	if err != nil {
		return err
	} else if !moved {
		return fs.ErrNotExist
	}

	_, err = d.db.affects(ctx, q, `UPDATE nines_file_versions SET name=?
		WHERE version=(SELECT version FROM nines_files WHERE name=?)`, to, to)
	return err
}
