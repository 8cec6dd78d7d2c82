package sqllink

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dialect"
)

const (
	janitorTick    = 250 * time.Millisecond
	janitorTimeout = 10 * time.Second
	sweepInterval  = 30 * time.Second
	// maxRowAge is far longer than a process that reads the table needs to delete a row.
	maxRowAge = time.Minute
	// maxRewriteSize is the size at which a table on PostgreSQL is rewritten, unless a quarter of
	// the limit is less.
	maxRewriteSize = 64 << 20
	// retryInterval separates the failed rewrites, and the measurements of a table that is too large.
	retryInterval = 5 * time.Second
)

// janitor keeps the table small. Every process runs one.
//
// The space of deleted rows cannot be reused while an older snapshot is open. On PostgreSQL the
// janitor frees it anyway, with TRUNCATE. Where that is impossible, it reports a table above the
// limit, and the process all but stops writing.
type janitor struct {
	table *table
	limit int64
	log   *slog.Logger

	rewriteAt time.Time // the earliest time for the next rewrite
}

// run works until ctx ends, and calls report when the table crosses the limit.
func (j *janitor) run(ctx context.Context, report func(tooLarge bool)) {
	var swept, measured time.Time
	var written uint64 // the counter's value at the last measurement
	tooLarge := false
	for backoff.Sleep(ctx, janitorTick) == nil {
		now, total := time.Now(), j.table.counters.writtenBytes.Load()
		if now.Sub(swept) >= sweepInterval {
			swept = now
			if _, err := abandonable(ctx, janitorTimeout, j.sweep); err != nil {
				j.log.Debug("old rows of links were not deleted", "err", err)
			}
		}
		if total-written < uint64(j.rewriteSize()/16) && (!tooLarge || now.Sub(measured) < retryInterval) {
			continue
		}
		written, measured = total, now
		size, err := j.shrink(ctx)
		if err != nil {
			j.log.Debug("the table of links was not measured", "err", err)
		} else if tooLarge != (size > j.limit) {
			if tooLarge = !tooLarge; tooLarge {
				j.log.Warn("the table of links is too large, so links through it are slowed down", "bytes", size)
			}
			report(tooLarge)
		}
	}
}

func (j *janitor) rewriteSize() int64 { return min(maxRewriteSize, j.limit/4) }

// sweep deletes the rows that crashed processes have left. It finds them with a query, because on
// MySQL a DELETE that scans the table also locks it.
func (j *janitor) sweep(ctx context.Context) (spans []span, err error) {
	t := j.table
	query := fmt.Sprintf(`SELECT channel, MIN(seq), MAX(seq) FROM nines_links WHERE createat<%s-%d `+
		`GROUP BY channel, CASE WHEN channel<0 THEN seq END LIMIT %d`, t.now(), maxRowAge/time.Second, maxChannels)
	err = t.query(ctx, t.db, query, nil, func(r *sql.Rows) error {
		var s span
		err := r.Scan(&s.channel, &s.first, &s.last)
		spans = append(spans, s)
		return err
	})
	if err == nil && len(spans) > 0 {
		_, err = t.run(ctx, t.db, t.delete(spans))
	}
	return spans, err
}

// rewrite replaces the table's files with a copy of its live rows. It waits only briefly for its
// lock, because the statements of all nodes queue up behind it.
const rewrite = `DO $$ DECLARE live nines_links[]; BEGIN
	PERFORM set_config('lock_timeout', '50ms', true);
	LOCK TABLE nines_links;
	IF pg_total_relation_size('nines_links') > %d THEN
		live := ARRAY(SELECT l FROM nines_links l);
		TRUNCATE nines_links;
		INSERT INTO nines_links SELECT * FROM unnest(live);
	END IF;
END $$`

// shrink rewrites the table if that is due and possible, and returns its size.
func (j *janitor) shrink(ctx context.Context) (int64, error) {
	t := j.table
	size, err := abandonable(ctx, janitorTimeout, t.size)
	if err != nil || t.dialect != dialect.Postgres || size <= j.rewriteSize() || time.Now().Before(j.rewriteAt) {
		return size, err
	}
	_, err = abandonable(ctx, janitorTimeout, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, t.exec(ctx, t.db, fmt.Sprintf(rewrite, j.rewriteSize()))
	})
	if err != nil {
		j.rewriteAt = time.Now().Add(retryInterval)
		j.log.Debug("the table of links was not rewritten", "err", err)
		return size, nil
	}
	return abandonable(ctx, janitorTimeout, t.size)
}

// size returns the bytes that the table occupies. On SQLite, deleted rows stay in the write-ahead
// log, so it returns the part of the log that cannot be checkpointed.
func (t *table) size(ctx context.Context) (size int64, err error) {
	scan := func(q querier, query string, dest ...any) error {
		return t.query(ctx, q, query, nil, func(r *sql.Rows) error { return r.Scan(dest...) })
	}
	if t.dialect == dialect.Postgres {
		err = scan(t.db, `SELECT pg_total_relation_size('nines_links')`, &size)
		return size, err
	}
	conn, err := t.db.Conn(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if t.dialect == dialect.SQLite {
		var busy, pages, checkpointed int64
		if err = scan(conn, `PRAGMA wal_checkpoint(PASSIVE)`, &busy, &pages, &checkpointed); err == nil {
			err = scan(conn, `PRAGMA page_size`, &size)
		}
		return size * (pages - checkpointed), err
	}
	// MySQL would return a value that is up to a day old. MariaDB has no such cache.
	if t.exec(ctx, conn, `SET SESSION information_schema_stats_expiry=0`) == nil {
		defer t.exec(ctx, conn, `SET SESSION information_schema_stats_expiry=DEFAULT`)
	}
	err = scan(conn, `SELECT COALESCE(data_length,0) FROM information_schema.tables `+
		`WHERE table_schema=DATABASE() AND table_name='nines_links'`, &size)
	return size, err
}
