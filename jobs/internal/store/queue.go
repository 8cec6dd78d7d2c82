package store

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

// queueLock and the name of a queue name the row of nines_job_locks that holds the queue's rules.
// Nodes of the first release can read that table, as the migration's triggers require.
const queueLock = "queue "

const fromRules = ` FROM nines_job_locks WHERE paused+rate_max>0`

// ErrOldWorkers means that a queue rule cannot be enforced.
var ErrOldWorkers = errors.New("a node of the first release runs jobs, and on MySQL and MariaDB it " +
	"would ignore the rule: upgrade or stop all such nodes first")

// Rules are the cluster-wide settings of a queue.
type Rules struct {
	Paused  bool
	RateMax int // jobs that may start in any RateUS; 0 is no limit
	RateUS  int64
}

// QueueRules returns the rules of the queues that have any.
func (s *Store) QueueRules(ctx context.Context) (map[string]Rules, error) {
	all := map[string]Rules{}
	err := s.each(ctx, `SELECT name, paused, rate_max, rate_us`+fromRules, nil, func(rows *sql.Rows) error {
		var name string
		var r Rules
		err := rows.Scan(&name, &r.Paused, &r.RateMax, &r.RateUS)
		all[strings.TrimPrefix(name, queueLock)] = r
		return err
	})
	return all, err
}

// PauseQueue pauses or resumes a queue.
func (s *Store) PauseQueue(ctx context.Context, queue string, on bool) error {
	return s.setRule(ctx, queue, `paused=?`, flag(on))
}

// SetRate sets a queue's rate limit. Jobs that started under an earlier limit still count.
func (s *Store) SetRate(ctx context.Context, queue string, most int, interval time.Duration) error {
	return s.setRule(ctx, queue, `rate_max=?, rate_us=?`, most, interval.Microseconds())
}

func (s *Store) setRule(ctx context.Context, queue, set string, args ...any) error {
	return s.locked(ctx, "rules", func(tx *Store) error {
		if err := tx.lock(ctx, queueLock+queue); err != nil {
			return err
		}
		err := tx.run(ctx, `UPDATE nines_job_locks SET `+set+` WHERE name=?`, append(args, queueLock+queue)...)
		if err != nil || s.d != dialect.MySQL {
			return err
		}
		return tx.excludeOldWorkers(ctx)
	})
}

// MySQL reports a violated foreign key with or without details, depending on privileges.
const mysqlRowIsReferenced, mysqlRowIsReferenced2 = 1217, 1451

// excludeOldWorkers maintains nines_job_legacy; see the MySQL migration.
func (s *Store) excludeOldWorkers(ctx context.Context) error {
	rules, err := s.QueueRules(ctx)
	if err != nil {
		return err
	}
	if len(rules) == 0 {
		return s.run(ctx, `INSERT IGNORE INTO nines_job_legacy (legacy, working) VALUES (1,1)`)
	}
	err = s.run(ctx, `DELETE FROM nines_job_legacy WHERE legacy=1 AND working=1`)
	if s.d.HasCode(err, mysqlRowIsReferenced) || s.d.HasCode(err, mysqlRowIsReferenced2) {
		return ErrOldWorkers
	}
	return err
}
