package store

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// A waiting job is released by the change that it waits for, in one of three ways:
//
//   - The process that enqueues a job or records its result calls Settle after the commit. Both
//     sides of a race write first and read afterwards, so one of them sees the other's change.
//   - A job that is enqueued in the application's transaction, or retried, starts with a hold that
//     Link or Promote removes at once. They then call Settle.
//   - Any other change writes a row to nines_job_events in its transaction, and Drain calls Settle
//     for it. So does Settle itself for the work that it cannot finish.
//
// The sweeps find what is left: the changes of earlier releases and of processes that died.

// The values of the column topic in nines_job_events.
const (
	topicChanged = 1 // {changed}: the job may have ended, or its keys may have room
	topicCancel  = 2 // {cancel}: the job is to be cancelled, but its row was locked
	topicFailed  = 3 // {failed}: the failure hook has to be called
	topicVerdict = 4 // {verdict}: kind has the Verdict on the attempt in due_us, which was locked

	topicSuperseded = 5 // {superseded}: limit_key has the unique key that the job has lost
	topicDeleted    = 6 // {deleted}: the job was a batch, and the edges to its members remain
)

// Changes names what waiting jobs may have been waiting for. It may name too much.
type Changes struct {
	Ended  []int64
	Limits []LimitKey
	Orders []string
}

// Add adds the keys of a job, which may be empty.
func (c *Changes) Add(limit LimitKey, order string) {
	if limit.Key != "" {
		c.Limits = append(c.Limits, limit)
	}
	if order != "" {
		c.Orders = append(c.Orders, order)
	}
}

// Empty reports whether there is nothing to settle.
func (c *Changes) Empty() bool { return len(c.Ended)+len(c.Limits)+len(c.Orders) == 0 }

// Settle releases or cancels the jobs that waited for the changes, and returns the number of its
// own changes. It does a bounded amount of work for each batch of them and waits for no job's
// row. If deferred is set, it has left work for Drain.
func (s Events) Settle(ctx context.Context, c Changes) (n int, deferred bool, err error) {
	var left Changes
	for ended := range slices.Chunk(distinct(c.Ended), batchSize) {
		r, err := s.Dependencies().resolve(ctx, ended)
		if err != nil {
			return n, false, err
		}
		n += r.links
		c.Orders = append(c.Orders, r.orders...)
		left.Ended = append(left.Ended, r.left...)
	}

	m, orders, orderErr := s.Keys().admitOrdered(ctx, c.Orders)
	k, limits, limitErr := s.Keys().admitLimited(ctx, c.Limits)
	left.Orders = orders
	left.Limits = limits
	return n + m + k, !left.Empty(), errors.Join(orderErr, limitErr, s.Defer(ctx, left))
}

// Defer leaves changes to Drain.
func (s Events) Defer(ctx context.Context, c Changes) error {
	var rows []string
	for _, id := range c.Ended {
		rows = append(rows, `({changed},`+number(id)+`,NULL,NULL,NULL)`)
	}
	for _, k := range c.Limits {
		rows = append(rows, `({changed},0,`+s.quote(k.Kind)+`,`+s.quote(k.Key)+`,NULL)`)
	}
	for _, key := range c.Orders {
		rows = append(rows, `({changed},0,NULL,NULL,`+s.quote(key)+`)`)
	}

	for chunk := range slices.Chunk(distinct(rows), batchSize) {
		if err := s.run(ctx, insertChanged+`VALUES `+strings.Join(chunk, ",")); err != nil {
			return err
		}
	}
	return nil
}

const (
	insertChanged = `INSERT INTO nines_job_events (topic, job_id, kind, limit_key, order_key) `
	selectChanged = `SELECT {changed}, id, kind, limit_key, order_key FROM `
)

// announce leaves a change of jobs to Drain. It copies their keys, so it may precede a deletion.
func (s Events) announce(ctx context.Context, ids []int64, and string) error {
	if len(ids) == 0 || s.Restricted() {
		return nil
	}
	where, args := s.hasID(ids)
	return s.run(ctx, insertChanged+selectChanged+`{by_id} WHERE `+where+and, args...)
}

// isAwaited is a condition for announce that spares ordinary jobs an event. A link may be committed
// right after the statement, so the caller also has to call Settle after its own commit.
const isAwaited = ` AND (limit_key IS NOT NULL OR order_key IS NOT NULL
	OR (SELECT 1 FROM nines_job_waits WHERE after_id=id LIMIT 1) IS NOT NULL)`

// settleEnded is the call of Settle that isAwaited requires. The change has been made, so it leaves
// a failure to the sweeps.
func (s Events) settleEnded(ctx context.Context, ids []int64) {
	if !s.Restricted() {
		_, _, _ = s.Settle(ctx, Changes{Ended: ids})
	}
}

// insertEvents inserts an event of a topic for each job.
func (s Events) insertEvents(ctx context.Context, topic string, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	return s.run(ctx, `INSERT INTO nines_job_events (topic, job_id) VALUES (`+topic+`,`+
		strings.ReplaceAll(numbers(ids), ",", `),(`+topic+`,`)+`)`)
}

// fromTopic reads the events of a topic in order. Only failures have a due time.
func (s *Store) fromTopic(topic, and string) string {
	return ` FROM nines_job_events` + s.ifMySQL(` FORCE INDEX (nines_job_events_topic)`, ``) +
		` WHERE topic=` + topic + and + ` ORDER BY due_us, id`
}

// Drain settles a batch of events. more reports that it should be called again at once; otherwise
// the events that are left wait for locks. Several nodes may settle the same events.
func (s Events) Drain(ctx context.Context, keys *KeyWaiter) (n int, more bool, err error) {
	type event struct {
		id, job int64
		limit   LimitKey
		order   string
	}
	events, err := collect(ctx, s, func(e *event) []any { return []any{&e.id, &e.job, &e.limit.Kind, &e.limit.Key, &e.order} },
		`SELECT id, job_id, COALESCE(kind,''), COALESCE(limit_key,''), COALESCE(order_key,'')`+
			s.fromTopic(`{changed}`, ``)+` LIMIT {batch}`)
	if len(events) == 0 {
		return 0, false, err
	}

	var c Changes
	var ids []int64
	for _, e := range events {
		ids = append(ids, e.id)
		if e.job != 0 {
			c.Ended = append(c.Ended, e.job)
		}
		c.Add(e.limit, e.order)
	}

	n, deferred, err := s.Settle(ctx, c)
	// If nothing has moved, the jobs to cancel may have unique keys that are never free; see
	// keyFree.
	if err == nil && deferred && n == 0 && len(c.Ended) > 0 {
		n, err = s.Dependencies().resolveWaiting(ctx, keys, c.Ended)
	}
	if err != nil {
		return n, false, err
	}

	dropped, err := s.dropEvents(ctx, ids)
	return n, n > 0 || (!deferred && dropped > 0), err
}

// dropEvents deletes those of the events that no other transaction is deleting.
func (s Events) dropEvents(ctx context.Context, ids []int64) (int, error) {
	if len(ids) == 0 {
		return 0, nil
	}
	return s.deleteFree(ctx, `nines_job_events`, `id`, `id IN (`+numbers(ids)+`)`, ``)
}

// dropEventsOf deletes all events of jobs except their changes.
func (s Events) dropEventsOf(ctx context.Context, jobs []int64) error {
	ids, err := s.ids(ctx, `SELECT id FROM nines_job_events WHERE job_id IN (`+numbers(jobs)+`) AND topic+0<>{changed}`)
	if err == nil {
		_, err = s.dropEvents(ctx, ids)
	}
	return err
}
