package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// A running job is superseded when Replace gives its unique key to a new job. Its attempt goes on,
// but the job is cancelled wherever it would return to its queue, or its arguments could be applied
// after the new ones. The mark is an event that keeps the key, and lasts until the job is retried or
// deleted.
//
// The new job must also wait for that attempt, so the two share an order key, which every release
// obeys. A job with Replace and without an OrderKey gets an implicit one.

// implicitOrderPrefix begins an implicit order key. It and the hash are stored formats.
const implicitOrderPrefix = "nines:replace:"

// ImplicitOrderKey returns the order key of the jobs that replace each other under a unique key.
func ImplicitOrderKey(kind, uniqueKey string) string {
	sum := sha256.Sum256([]byte(kind + "\x00" + uniqueKey))
	return implicitOrderPrefix + hex.EncodeToString(sum[:16])
}

// ExplicitOrderKey returns key, or "" if it is implicit.
func ExplicitOrderKey(key string) string {
	if strings.HasPrefix(key, implicitOrderPrefix) {
		return ""
	}
	return key
}

// joinLine gives a locked job the order key of its successor. Unless the job is Blocked, it takes
// the turn even if another job has that, and the successor waits for both. The node of a running job
// does not learn of the key, so SweepOrdered may have to release the successor.
func (s Attempts) joinLine(ctx context.Context, id int64, orderKey string) error {
	return s.run(ctx, `UPDATE nines_jobs SET order_key=?,
		order_turn=CASE WHEN state={blocked} THEN {in_line} ELSE {has_turn} END WHERE id=?`, orderKey, id)
}

const supersededText = "replaced by a newer job with its unique key"

const fromMark = ` FROM nines_job_events WHERE job_id=nines_jobs.id AND topic+0={superseded} LIMIT 1`

// isSuperseded returns a condition that matches superseded jobs.
func (s *Store) isSuperseded() string {
	if s.Restricted() {
		return `(1=0)`
	}
	return `((SELECT 1` + fromMark + `) IS NOT NULL)`
}

// supersede marks a locked job that has lost key.
func (s Attempts) supersede(ctx context.Context, id int64, key string) error {
	if s.Restricted() {
		return nil
	}
	return s.run(ctx, `INSERT INTO nines_job_events (topic, job_id, limit_key) VALUES ({superseded},?,?)`,
		id, s.storedKey(key))
}

// cancelSuperseded cancels the superseded jobs among those that the transaction has just returned
// to their queues.
func (s Attempts) cancelSuperseded(ctx context.Context, ids []int64) error {
	_, err := s.Control().cancelWaiting(ctx, ids, s.quote(supersededText), ` AND `+s.isSuperseded())
	return err
}

// cancelReason returns the error of a job that is cancelled after an attempt with the error last.
func (s Attempts) cancelReason(ctx context.Context, id int64, last string) (string, error) {
	superseded, err := s.ids(ctx, `SELECT id FROM {by_id} WHERE id=? AND `+s.isSuperseded(), id)
	if len(superseded) == 0 {
		return last, err
	}
	return strings.TrimSuffix(supersededText+": "+last, ": "), nil
}

// restoreKeys gives finished, superseded jobs their keys back, so that a retry of one conflicts with
// its successor and can be replaced in turn.
func (s Attempts) restoreKeys(ctx context.Context, ids []int64) error {
	if s.Restricted() {
		return nil
	}
	_, err := s.updateIDs(ctx, ids, `unique_key=(SELECT limit_key`+fromMark+`)`,
		` AND state+0={done} AND `+s.isSuperseded())
	return err
}
