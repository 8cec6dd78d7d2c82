package store

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/migrate"
)

// lateIndexes are the indexes that the migration leaves out on a large PostgreSQL table. It cannot
// build them concurrently: that waits for all older snapshots, and an election follower of 0.1.0
// (d18ce92) keeps one until it is upgraded. Every statement also works without them.
//
// The predicates add 0 to the state, so that a statement matches either these or the older indexes.
var lateIndexes = map[string]string{
	"nines_jobs_kind":  `(queue, kind, priority, run_us, id) WHERE state+0={ready}`,
	"nines_jobs_held":  `(held, run_us) WHERE state+0<{ready}`,
	"nines_jobs_order": `(order_turn, order_key, (id+0)) WHERE order_turn IS NOT NULL`,

	"nines_jobs_outcome": `(outcome, id) WHERE ` + unusualOutcome,
}

// Restricted reports that the user may not use nines_job_events, as after an upgrade without new
// grants. Such a Store can still enqueue, read and cancel jobs. It leaves their keys and dependents to
// other processes.
func (s *Store) Restricted() bool { return s.restricted.Load() }

// Inspect reads the server's type, the default isolation level, the indexes and the privileges, on
// which statements depend.
func (s Schema) Inspect(ctx context.Context) error {
	if s.d != dialect.SQLite {
		err := s.run(ctx, `INSERT INTO nines_job_events (topic, job_id) SELECT topic, job_id FROM nines_job_events WHERE 1=0`)
		s.restricted.Store(s.d.Permanent(err))
	}

	if s.d == dialect.MySQL {
		var version string
		err := s.one(ctx, `SELECT VERSION()`, nil, &version)
		s.mariaDB.Store(strings.Contains(version, "MariaDB"))
		return err
	}

	if s.d != dialect.Postgres {
		return nil
	}

	conn, err := connbudget.Connect(ctx, s.db)
	if err != nil {
		return err
	}
	s.bareLibPQ.Store(connbudget.IsLibPQ(conn))
	conn.Close()

	var level string
	err = s.one(ctx, `SELECT current_setting('default_transaction_isolation')`, nil, &level)
	if err != nil {
		return err
	}
	s.strict.Store(level != "read committed")
	_, err = s.missingIndexes(ctx)
	return err
}

// Indexed reports whether all indexes exist.
func (s *Store) Indexed() bool { return !s.unindexed.Load() }

// RecheckIndexes looks for the missing indexes, which another process may have built.
func (s Schema) RecheckIndexes(ctx context.Context) (err error) {
	if !s.Indexed() {
		_, err = s.missingIndexes(ctx)
	}
	return err
}

func (s Schema) missingIndexes(ctx context.Context) ([]string, error) {
	valid, err := collect(ctx, s, column[string], `SELECT relname FROM pg_index
		JOIN pg_class c ON c.oid=indexrelid WHERE indrelid='nines_jobs'::regclass AND indisvalid`)
	if err != nil {
		return nil, err
	}

	missing := slices.DeleteFunc(slices.Sorted(maps.Keys(lateIndexes)),
		func(name string) bool { return slices.Contains(valid, name) })
	s.unindexed.Store(len(missing) > 0)
	return missing, nil
}

func (s Schema) createIndex(name string) string {
	return s.Expand(`CREATE INDEX CONCURRENTLY IF NOT EXISTS ` + name + ` ON nines_jobs ` + lateIndexes[name])
}

// IndexSQL returns the statements of BuildIndexes, for an administrator to run.
func (s Schema) IndexSQL() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(lateIndexes)) {
		all = append(all, s.createIndex(name))
	}
	return strings.Join(all, "; ")
}

// BuildIndexes builds the missing indexes without blocking writes. It does nothing if the user does
// not own the table, or if it would have to wait for another build or an old snapshot.
func (s Schema) BuildIndexes(ctx context.Context) error {
	for {
		var free bool
		err := s.one(ctx, `SELECT pg_has_role(relowner, 'USAGE')
			AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index WHERE datname=current_database())
			AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname=current_database()
				AND backend_type='client backend' AND backend_xmin IS NOT NULL
				AND xact_start<now()-interval '5s')
			FROM pg_class WHERE oid='nines_jobs'::regclass`, nil, &free)
		if err != nil {
			return err
		}

		missing, err := s.missingIndexes(ctx)
		if err != nil || len(missing) == 0 || !free {
			return err
		}
		if err := s.buildIndex(ctx, missing[0]); err != nil {
			return err
		}
	}
}

func (s Schema) buildIndex(ctx context.Context, name string) error {
	release, err := connbudget.Reserve(s.db)
	if err != nil {
		return err
	}
	defer release()

	conn, err := s.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	restore, err := migrate.LiftQueryTimeout(ctx, conn)
	if err != nil {
		return err
	}
	defer restore()

	// A build that was interrupted leaves an invalid index.
	if _, err := conn.ExecContext(ctx, `DROP INDEX CONCURRENTLY IF EXISTS `+name); err != nil {
		return err
	}
	_, err = conn.ExecContext(ctx, s.createIndex(name))
	return err
}
