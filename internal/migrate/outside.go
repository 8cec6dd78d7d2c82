package migrate

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

const (
	guardTimeout  = 30 * time.Second // for getting the second connection
	guardInterval = 5 * time.Second  // between its keepalives
)

// runOutside runs a statement without a transaction and then records it. MySQL holds its lock
// throughout. SQLite holds none, but the statements concerned can be repeated.
func (m *migrator) runOutside(ctx context.Context, f *file, s *statement) error {
	group := []*statement{s}
	run := func(ctx context.Context) error {
		if err := m.locked(ctx, func() error { return m.refresh(ctx, f, group) }); err != nil {
			return err
		}
		err := m.retry(ctx, func() error {
			if built, err := m.recoverIndex(ctx, f, s); built || err != nil {
				return err
			}
			return m.send(ctx, f, group)
		})
		if err != nil {
			return err
		}
		return m.locked(ctx, func() error {
			if err := m.refresh(ctx, f, group); err != nil || f.done(s) {
				return err
			}
			if err := m.clearStarted(ctx, f); err != nil {
				return err
			}
			return m.record(ctx, f, group)
		})
	}
	if m.dialect == dialect.Postgres {
		return m.guarded(ctx, run)
	}
	return run(ctx)
}

// guarded runs fn while an idle transaction on a second connection holds a lock. A session lock
// would leak behind a transaction pooler.
//
// The lock is not the schema's usual one. Earlier releases wait for that one with a snapshot, which
// would deadlock with an index build. They cannot run or skip the statement, so they need no lock.
func (m *migrator) guarded(ctx context.Context, fn func(context.Context) error) error {
	dial, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	conn, err := m.db.Conn(dial)
	if err != nil {
		return fmt.Errorf("a statement outside a transaction needs a second connection: %w", err)
	}
	defer conn.Close()
	guard := &session{dialect: m.dialect, conn: conn, lock: "outside." + m.lock}
	return guard.locked(ctx, func() error {
		held, release := context.WithCancel(ctx)
		var lost error
		var wg sync.WaitGroup
		wg.Go(func() {
			defer release()
			for lost == nil {
				select {
				case <-held.Done():
					return
				case <-time.After(guardInterval):
					lost = guard.keepLock(ctx)
				}
			}
			lost = fmt.Errorf("the migration lock was lost: %w", lost)
		})
		err := fn(held)
		release()
		wg.Wait()
		return errors.Join(err, lost)
	})
}

var concurrentIndex = regexp.MustCompile(
	`^(CREATE (?:UNIQUE )?INDEX CONCURRENTLY (?:IF NOT EXISTS )?)\S+ ON (?:ONLY )?((?:\S+ \. )*\S+ )`)

// recoverIndex deals with an earlier attempt at a CREATE INDEX CONCURRENTLY. A failed build leaves
// an invalid index, which IF NOT EXISTS would accept; it is dropped. The build of a process that
// died continues in the server; it is awaited, and built reports that it succeeded.
func (m *migrator) recoverIndex(ctx context.Context, f *file, s *statement) (built bool, err error) {
	match := concurrentIndex.FindStringSubmatch(s.Outline)
	if match == nil || m.dialect != dialect.Postgres || f.done(s) {
		return false, nil
	}
	tokens := func(i int) int { return strings.Count(match[i], " ") }
	index, table := s.Tokens[tokens(1)], strings.Join(s.Tokens[tokens(0)-tokens(2):tokens(0)], "")
	var valid, building, started bool
	err = m.conn.QueryRowContext(ctx, m.onLedger(`SELECT indexrelid::regclass::text, indisvalid,
		EXISTS (SELECT FROM pg_stat_progress_create_index
			WHERE index_relid = indexrelid AND datname = current_database()),
		EXISTS (SELECT FROM %s WHERE name=? AND file=? AND step=0 AND sum=?)
		FROM pg_index JOIN pg_class c ON c.oid = indexrelid
		WHERE relkind = 'i' AND indrelid = to_regclass(?) AND relname = (parse_ident(?))[1]::name`),
		m.name, f.name, s.sum(), table, index).Scan(&index, &valid, &building, &started)
	switch {
	case errors.Is(err, sql.ErrNoRows):
	case err != nil:
		return false, err
	case valid:
		return started, nil
	case building:
		return false, errBusy
	default:
		if err := m.exec(ctx, `DROP INDEX CONCURRENTLY `+index); err != nil {
			return false, fmt.Errorf("drop the invalid index %s: %w", index, err)
		}
	}
	if err := m.clearStarted(ctx, f); err != nil {
		return false, err
	}
	return false, m.insert(ctx, f, []row{{0, s.sum()}})
}

// clearStarted deletes the row that says that an index build has started.
func (m *migrator) clearStarted(ctx context.Context, f *file) error {
	delete(f.recorded, 0)
	return m.exec(ctx, m.onLedger(`DELETE FROM %s WHERE name=? AND file=? AND step=0`), m.name, f.name)
}
