package store

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// Orphan is a running job whose owner has no row.
type Orphan struct {
	Attempt
	Kind string

	Counted     int // the attempts that count, including this one
	MaxAttempts int // the job's own limit, or 0
	WorkerMax   int // the worker's limit at the claim; 0 if an older version claimed it
	Crashes     int // consecutive earlier attempts that ended with their process

	kept string // see KeepVerdict
}

// KeptVerdict returns the verdict that KeepVerdict has stored, if there is one.
func (o Orphan) KeptVerdict() (v Verdict, ok bool) {
	ok = json.Unmarshal([]byte(o.kept), &v) == nil
	return v, ok
}

// Orphans returns all orphans.
func (s Nodes) Orphans(ctx context.Context) ([]Orphan, error) {
	return collect(ctx, s, func(o *Orphan) []any {
		return []any{&o.ID, &o.Number, &o.Owner, &o.Kind, &o.Counted, &o.MaxAttempts, &o.WorkerMax, &o.Crashes, &o.kept}
	}, `SELECT id, attempt, owner, kind, attempt-uncounted, max_attempts, worker_max, crashes,
		COALESCE((SELECT e.kind FROM nines_job_events e WHERE job_id=nines_jobs.id AND topic+0={verdict} AND due_us=attempt LIMIT 1),'')
		FROM `+s.using("owner")+` WHERE {runs} AND owner NOT IN (SELECT id FROM nines_job_nodes)`)
}

// SuspectCrashes is the number of crashes from which a job runs in isolation.
const SuspectCrashes = 2

// Verdict is the decision about an orphan. Unless it has failed, the job returns to its queue.
// KeepVerdict stores it as JSON.
type Verdict struct {
	Failed    bool          // the job ends as failed
	Uncounted bool          // the crashed attempt does not count against MaxAttempts
	Crashes   int           // the new value of the column crashes
	Delay     time.Duration // before a suspect runs again
}

const goneText = "the node that ran it is gone"

// Rescue applies a verdict to those of the jobs that still have the owner and the attempt number,
// and returns how many did. It skips locked rows, since a stalled worker may hold a transaction. On
// MySQL it also skips a job that would end while its unique key is locked; see keyFree.
func (s Nodes) Rescue(ctx context.Context, orphans []Attempt, v Verdict) (int, error) {
	if v.Failed {
		return s.rescue(ctx, orphans, v, ` AND {key_free}`)
	}
	return s.rescue(ctx, orphans, v, ` AND (cancel=0 OR {key_free})`)
}

// KeepVerdict stores a verdict for those of the jobs that Rescue has skipped. The event is deleted
// with its job.
func (s Nodes) KeepVerdict(ctx context.Context, orphans []Attempt, v Verdict) error {
	text, _ := json.Marshal(v) // it has only flags and numbers
	for chunk := range slices.Chunk(orphans, batchSize) {
		err := s.run(ctx, `INSERT INTO nines_job_events (topic, job_id, due_us, kind) SELECT {verdict}, id, attempt, `+
			s.quote(string(text))+s.fromOrphans(chunk))
		if err != nil {
			return err
		}
	}
	return nil
}

// fromOrphans selects those of the jobs that still run with their owners and attempt numbers.
func (s Nodes) fromOrphans(orphans []Attempt) string {
	owners := map[int64]string{}
	attempts := map[int64]string{}
	for _, a := range orphans {
		owners[a.ID] = s.quote(a.Owner)
		attempts[a.ID] = number(a.Number)
	}

	return ` FROM {by_id} WHERE id IN (` + numbers(idsIn(owners)) + `) AND state+0={running}
		AND owner=` + caseOf(`id`, owners) + ` AND attempt=` + caseOf(`id`, attempts)
}

// RescueWaiting is Rescue for one job, but waits up to LockWait for its unique key; see keyFree.
func (s Nodes) RescueWaiting(ctx context.Context, a Attempt, v Verdict) (n int, err error) {
	_, err = s.WithFree(ctx, []int64{a.ID}, nil, func(tx *Store, free []int64) error {
		if len(free) > 0 {
			n, err = tx.Nodes().rescue(ctx, []Attempt{a}, v, ``)
		}
		return err
	})
	return n, err
}

// rescue is Rescue for the jobs that also meet the conditions in and.
func (s Nodes) rescue(ctx context.Context, orphans []Attempt, v Verdict, and string) (total int, err error) {
	state := `{ready}`
	outcome := OutRetryable
	more := ``
	if v.Failed {
		state = `{done}`
		outcome = OutFailed
	} else if v.Crashes >= SuspectCrashes {
		state = `{scheduled}`
		more = `, held={for_isolation}, run_us={now}+` + number(v.Delay.Microseconds())
	}

	history := s.concat(`errors`, s.asText(`attempt-uncounted`), "'\t'", s.asText(`{now}`), "'\t'", `node`,
		"'\t\""+goneText+"\"\n'")
	set := `state=CASE WHEN cancel=1 THEN {done} ELSE ` + state + ` END,
		outcome=CASE WHEN cancel=1 THEN 'cancelled' ELSE '` + outcome + `' END,
		error='` + goneText + `', errors=` + history + `, owner=NULL, done_us={now}, deadline_us=0,
		progress=` + livePercent + `, note=` + liveNote + `,
		uncounted=uncounted+` + number(flag(v.Uncounted)) + `, crashes=` + number(v.Crashes) + more

	for chunk := range slices.Chunk(orphans, batchSize) {
		n := 0
		err := s.InTx(ctx, func(tx *Store) error {
			locked, err := tx.ids(ctx, `SELECT id`+s.fromOrphans(chunk)+and+` {lock}`)
			if err == nil {
				_, err = tx.updateIDs(ctx, locked, `cancel=1`, ` AND `+cancelRequested)
			}
			if err == nil {
				n, err = tx.updateIDs(ctx, locked, set, ``)
			}
			if err == nil {
				err = tx.Attempts().cancelSuperseded(ctx, locked)
			}
			if err == nil {
				err = tx.Events().announce(ctx, locked, ` AND (state+0={done} OR limit_key IS NOT NULL)`)
			}
			if err == nil && v.Failed {
				err = tx.Events().reportFailures(ctx, locked, ` AND cancel=0`)
			}
			return err
		})
		if err != nil {
			return total, err
		}
		total += n
	}
	return total, nil
}

// Suspect is a job that may have crashed its process, and waits to run in isolation.
type Suspect struct {
	ID      int64
	Lane    string // see SplitLane
	Crashes int

	key      LimitKey
	limitMax int
}

// Kind returns the kind of the job.
func (j Suspect) Kind() string { return j.key.Kind }

// Suspects returns due suspects of the given kinds and queues, the least suspicious first.
func (s Nodes) Suspects(ctx context.Context, queues []string, kinds []Kind) ([]Suspect, error) {
	if len(queues) == 0 {
		return nil, nil
	}

	served := make([]string, len(queues))
	for i, queue := range queues {
		served[i] = s.inQueue(queue)
	}

	return collect(ctx, s, func(j *Suspect) []any {
		return []any{&j.ID, &j.Lane, &j.Crashes, &j.key.Kind, &j.key.Key, &j.limitMax}
	}, `SELECT id, queue, crashes, kind, COALESCE(limit_key,''), limit_max FROM `+s.using("held")+`
		WHERE {held}={for_isolation} AND {waits_us}<={start} AND (`+strings.Join(served, ` OR `)+`)
		AND kind IN (`+s.kindList(kinds)+`) ORDER BY crashes, priority, id LIMIT 20`)
}

// suspectHasRoom locks the limit key of a suspect, if it has one, and reports whether it has room.
func (s Nodes) suspectHasRoom(ctx context.Context, j *Suspect) (bool, error) {
	if j.key.Key == "" {
		return true, nil
	}
	if err := s.Keys().lockKeys(ctx, limitFamily+j.key.Kind, []string{j.key.Key}); err != nil {
		return false, err
	}

	var busy int
	err := s.one(ctx, `SELECT count(*)`+s.Keys().fromKey(j.key.Kind, s.quote(j.key.Key))+countsAgainstLimit, nil, &busy)
	return busy < j.limitMax, err
}
