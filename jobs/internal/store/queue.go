package store

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

// queueLock and the name of a queue name the row of nines_job_locks that holds the queue's rules.
// Nodes of 0.1.0 (d18ce92) can read that table, as the migration's triggers require.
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

// AllQueues is the name whose pause applies to every queue. It is not "*", which is a valid name of a
// queue and may have a pause that an earlier release has stored.
const AllQueues = "all queues"

// QueueRules has the rules of the queues that have any.
type QueueRules map[string]Rules

// Paused reports whether a queue, or the queue of a subqueue, is paused.
func (r QueueRules) Paused(subqueue string) bool {
	queue, _ := SplitLane(subqueue)
	return r[queue].Paused || r[AllQueues].Paused
}

// QueueRules reads the rules.
func (s Queues) QueueRules(ctx context.Context) (QueueRules, error) {
	all := QueueRules{}
	err := s.each(ctx, `SELECT name, paused, rate_max, rate_us`+fromRules, nil, func(rows *sql.Rows) error {
		var name string
		var r Rules
		err := rows.Scan(&name, &r.Paused, &r.RateMax, &r.RateUS)
		all[strings.TrimPrefix(name, queueLock)] = r
		return err
	})
	return all, err
}

// PauseQueue pauses or resumes a queue, or all of them. The jobs of a paused queue then give up
// their places under limit keys, and those of a resumed one compete for them again.
func (s Queues) PauseQueue(ctx context.Context, queue string, on bool) error {
	return s.acrossSwitchover(ctx, func() error { return s.pauseQueue(ctx, queue, on) })
}

func (s Queues) pauseQueue(ctx context.Context, queue string, on bool) error {
	err := s.changeRules(ctx, func(tx *Store) error {
		queues, err := tx.Queues().queuesToPause(ctx, queue, on)
		if err != nil {
			return err
		}
		return tx.Queues().setPaused(ctx, queues, on)
	})
	if err != nil {
		return err
	} else if !on {
		return s.Keys().unparkAll(ctx)
	}

	// The queue's ready jobs and suspects may hold places under limit keys. Events make Drain look
	// at those keys.
	and := ` AND limit_key IS NOT NULL`
	if queue != AllQueues {
		and += ` AND ` + s.inQueue(queue)
	} else if err := s.spreadPause(ctx, true); err != nil {
		return err
	}
	return s.InTx(ctx, func(tx *Store) error {
		return tx.run(ctx, insertChanged+selectChanged+s.using("claim")+` WHERE {lane}>''`+and+
			` UNION ALL `+selectChanged+s.using("held")+` WHERE {held}={for_isolation}`+and)
	})
}

// queuesToPause returns the rows that PauseQueue has to change. Earlier releases read only a queue's
// own row, so AllQueues also stands for each queue that a node serves.
func (s Queues) queuesToPause(ctx context.Context, queue string, on bool) ([]string, error) {
	rules, err := s.QueueRules(ctx)
	switch {
	case err != nil:
		return nil, err
	case queue != AllQueues && !on && rules[AllQueues].Paused:
		return nil, errors.New(`all queues are paused: resume "*"`)
	case queue != AllQueues:
		return []string{queue}, nil
	case !on:
		return slices.Sorted(maps.Keys(rules)), nil
	}

	queues, err := s.servedQueues(ctx)
	return append(queues, AllQueues, "default"), err
}

func (s Queues) servedQueues(ctx context.Context) (queues []string, err error) {
	nodes, err := s.Nodes().All(ctx)
	for _, n := range nodes {
		queues = append(queues, strings.Fields(n.Queues)...)
	}
	return queues, err
}

// setPaused must be called within changeRules.
func (s Queues) setPaused(ctx context.Context, queues []string, on bool) error {
	paused := number(flag(on))
	for chunk := range slices.Chunk(distinct(queues), batchSize) {
		rows := make([]string, len(chunk))
		for i, queue := range chunk {
			rows[i] = `(` + s.quote(queueLock+queue) + `,` + paused + `)`
		}

		err := s.run(ctx, `INSERT INTO nines_job_locks (name, paused) VALUES `+strings.Join(rows, ",")+
			s.ifMySQL(` ON DUPLICATE KEY UPDATE`, ` ON CONFLICT (name) DO UPDATE SET`)+` paused=`+paused)
		if err != nil {
			return err
		}
	}
	return nil
}

// readyQueues returns the queues that have ready jobs without a tenant. Each page skips the rest of
// the last one's queue, so the cost does not grow with the backlog.
func (s Queues) readyQueues(ctx context.Context) (queues []string, err error) {
	const pageSize = 100
	subqueue := s.ifMySQL(`lane`, `queue`)
	for last := ""; ; {
		page, err := collect(ctx, s, column[string], `SELECT `+subqueue+` FROM `+s.using("claim")+`
			WHERE {lane}>`+s.quote(last)+` ORDER BY `+subqueue+` LIMIT `+s.limit(pageSize))
		if err != nil {
			return nil, err
		}

		for _, last = range slices.Compact(page) {
			if queue, tenant := SplitLane(last); tenant != "" {
				_, last = subqueueBounds(queue)
			} else {
				queues = append(queues, queue)
			}
		}
		if len(page) < pageSize {
			return queues, nil
		}
	}
}

// spreadPause repeats a pause of AllQueues for each queue that is served or has ready jobs, for the
// nodes of earlier releases that start during it. If delayed is set, it also reads the next
// scheduled jobs.
func (s Queues) spreadPause(ctx context.Context, delayed bool) error {
	queues, err := s.servedQueues(ctx)
	if err == nil && delayed {
		var more []string
		more, err = collect(ctx, s, column[string], `SELECT DISTINCT queue FROM (SELECT queue FROM `+s.using("due")+`
			WHERE {waits} ORDER BY {waits_us} LIMIT `+s.limit(20*batchSize)+`) page`)
		queues = append(queues, more...)
	}
	if err != nil {
		return err
	}

	ready, err := s.readyQueues(ctx)
	if err != nil {
		return err
	}
	queues = append(queues, ready...)

	rules, err := s.QueueRules(ctx)
	queues = slices.DeleteFunc(queues, func(queue string) bool { return rules[queue].Paused || strings.Contains(queue, " ") })
	if err != nil || len(queues) == 0 {
		return err
	}

	return s.changeRules(ctx, func(tx *Store) error {
		if rules, err := tx.Queues().QueueRules(ctx); err != nil || !rules[AllQueues].Paused {
			return err
		}
		return tx.Queues().setPaused(ctx, queues, true)
	})
}

// SetRate sets a queue's rate limit. Jobs that started under an earlier limit still count.
func (s Queues) SetRate(ctx context.Context, queue string, most int, interval time.Duration) error {
	set := func(tx *Store) error {
		return tx.Queues().setRule(ctx, queue, `rate_max=?, rate_us=?`, most, interval.Microseconds())
	}
	return s.acrossSwitchover(ctx, func() error { return s.changeRules(ctx, set) })
}

// changeRules runs fn in a transaction that excludes all other changes of rules.
func (s Queues) changeRules(ctx context.Context, fn func(tx *Store) error) error {
	return s.locked(ctx, "rules", func(tx *Store) error {
		if err := fn(tx); err != nil || s.d != dialect.MySQL {
			return err
		}
		return tx.Queues().excludeOldWorkers(ctx)
	})
}

func (s Queues) setRule(ctx context.Context, queue, set string, args ...any) error {
	if err := s.lock(ctx, queueLock+queue); err != nil {
		return err
	}
	return s.run(ctx, `UPDATE nines_job_locks SET `+set+` WHERE name=?`, append(args, queueLock+queue)...)
}

// MySQL reports a violated foreign key with or without details, depending on privileges.
const mysqlRowIsReferenced, mysqlRowIsReferenced2 = 1217, 1451

// excludeOldWorkers maintains nines_job_legacy; see the MySQL migration.
func (s Queues) excludeOldWorkers(ctx context.Context) error {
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
