package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
)

// LimitKey identifies the jobs that share a concurrency limit.
type LimitKey struct{ Kind, Key string }

const (
	limitFamily = "limit " // followed by the kind

	// countsAgainstLimit matches the jobs that count against a limit.
	countsAgainstLimit = `held={no_hold} AND state*1>{scheduled}`
	// timeHold is the hold of a job that waits only for its time. A job with a limit key gets a
	// hold that it passes at once, which keeps it out of the index range that countsAgainstLimit
	// scans.
	timeHold = `CASE WHEN limit_key IS NOT NULL AND schedule IS NULL THEN {for_slot} ELSE {no_hold} END`
)

var (
	givePlace = change{`state={ready}, held={no_hold}`, ` AND state*1={scheduled} AND held={for_limit}`}
	// park takes a job of a paused queue out of its key's range, so that it neither holds a place
	// nor has to be passed over.
	park = change{`state={scheduled}, held={for_queue}`,
		` AND (state*1={ready} OR state*1={scheduled} AND held={for_limit})`}
)

// fromKey selects the unfinished jobs of a kind and of the key that an expression yields.
func (s Keys) fromKey(kind, key string) string {
	return ` FROM ` + s.using("key") + ` WHERE kind=` + s.quote(kind) + ` AND {live_key}=` + key + ` AND state<{done} AND `
}

// admitLimited makes as many jobs ready as their keys have room for; see admit. A job counts
// against its limit until it ends or waits for a retry.
func (s Keys) admitLimited(ctx context.Context, keys []LimitKey) (total int, left []LimitKey, err error) {
	byKind := map[string][]string{}
	for _, k := range keys {
		byKind[k.Kind] = append(byKind[k.Kind], k.Key)
	}
	leave := func(kind string, keys []string) {
		for _, key := range keys {
			left = append(left, LimitKey{kind, key})
		}
	}

	slice := NewTimeSlice(ctx)
	for kind, keys := range byKind {
		if !slice.Next() {
			leave(kind, keys)
			continue
		}

		p := limitPlanner{kind: kind}
		n, again, failure := s.admit(ctx, limitFamily+kind, keys, func(s Keys, ctx context.Context, keys []string) ([]move, error) {
			return p.plan(ctx, s, keys, 8) // usually one job fits
		})
		leave(kind, again)
		total += n
		if failure == nil && p.parks { // a queue may have been resumed meanwhile
			var rules QueueRules
			rules, failure = s.Queues().QueueRules(ctx)
			if failure == nil && !maps.Equal(rules, p.rules) {
				failure = s.unparkAll(ctx)
			}
		}
		err = errors.Join(err, failure)
	}
	return total, left, err
}

// limitPlanner plans the moves for the keys of one kind.
type limitPlanner struct {
	kind  string
	rules QueueRules // read when it is first needed
	parks bool       // a plan has parked jobs
}

// limited is a job with a limit key.
type limited struct {
	id, priority, runUS int64
	most                int
	queue               string
}

const limitedColumns = `SELECT id, priority, run_us, limit_max, queue`

func (j *limited) fields() []any { return []any{&j.id, &j.priority, &j.runUS, &j.most, &j.queue} }

// plan reads a page of each key's waiting jobs, and a longer one if all of them move. It leaves
// room for jobs that wait for isolation, which a busy key would otherwise starve.
func (p *limitPlanner) plan(ctx context.Context, s Keys, keys []string, page int) (moves []move, err error) {
	waiting, err := perKey(ctx, s.Store, keys, (*limited).fields, func(key string) string {
		return limitedColumns + s.fromKey(p.kind, key) + `held={for_limit}` + claimOrder + s.limit(page)
	})
	if len(waiting) == 0 {
		return nil, err
	}

	keys = slices.Collect(maps.Keys(waiting))
	admitted, err := p.mayBePaused(ctx, s, keys)
	if err != nil {
		return nil, err
	}

	busy, err := perKey(ctx, s.Store, keys, column[int], func(key string) string {
		return `SELECT (SELECT count(*)` + s.fromKey(p.kind, key) + countsAgainstLimit + `) +
			(SELECT count(*)` + s.fromKey(p.kind, key) + `held={for_isolation} AND run_us<={now}` + s.notPaused(p.rules) + `) AS n`
	})
	if err != nil {
		return nil, err
	}

	var longer []string
	for key, jobs := range waiting {
		slices.SortFunc(jobs, func(a, b limited) int {
			return cmp.Or(cmp.Compare(a.priority, b.priority), cmp.Compare(a.runUS, b.runUS), cmp.Compare(a.id, b.id))
		})

		given := move{change: givePlace, key: key}
		parked := move{change: park, key: key, again: true}
		full := false
		for _, j := range append(admitted[key], jobs...) {
			if p.rules.Paused(j.queue) {
				parked.ids = append(parked.ids, j.id)
			}
		}

		// Jobs get their places in order, so the first that does not fit stops all later ones.
		for _, j := range jobs {
			full = full || busy[key][0]+len(given.ids) >= j.most
			if !full {
				given.ids = append(given.ids, j.id)
			}
		}

		// Parking comes first, because it changes which jobs count. The key is then planned again.
		m := given
		m.again = len(given.ids) == page
		if len(parked.ids) > 0 {
			m = parked
			p.parks = true
		}

		if len(m.ids) >= page && page < batchSize {
			longer = append(longer, key)
		} else if len(m.ids) > 0 {
			moves = append(moves, m)
		}
	}

	if len(longer) > 0 {
		more, err := p.plan(ctx, s, longer, batchSize)
		return append(moves, more...), err
	}
	return moves, nil
}

// mayBePaused returns the ready jobs of each key, if any queue is paused.
func (p *limitPlanner) mayBePaused(ctx context.Context, s Keys, keys []string) (_ map[string][]limited, err error) {
	if p.rules == nil {
		if p.rules, err = s.Queues().QueueRules(ctx); err != nil {
			return nil, err
		}
	}

	if !slices.ContainsFunc(slices.Collect(maps.Keys(p.rules)), p.rules.Paused) {
		return nil, nil
	}
	return perKey(ctx, s.Store, keys, (*limited).fields, func(key string) string {
		return limitedColumns + s.fromKey(p.kind, key) + `held={no_hold} AND state*1={ready}`
	})
}

// notPaused returns the conditions that exclude the jobs of paused queues.
func (s Keys) notPaused(rules QueueRules) string {
	if rules[AllQueues].Paused {
		return ` AND 1=0`
	}

	var and strings.Builder
	for queue, r := range rules {
		if r.Paused {
			and.WriteString(` AND NOT ` + s.inQueue(queue))
		}
	}
	return and.String()
}

// unpark returns those of the parked jobs to their keys whose queues are not paused.
func (s Keys) unpark(ctx context.Context, jobs []heldJob) (int, error) {
	rules, err := s.Queues().QueueRules(ctx)
	if err != nil {
		return 0, err
	}

	var ids []int64
	for _, j := range jobs {
		if !rules.Paused(j.queue) {
			ids = append(ids, j.id)
		}
	}
	return s.updateFree(ctx, ids, `held=`+timeHold, ` AND state*1={scheduled} AND held={for_queue}`)
}

func (s Keys) unparkAll(ctx context.Context) error {
	for at := (Cursor{}); ; {
		if _, err := s.Sweeps().sweepHeld(ctx, &at, ForQueue, s.unpark); err != nil || at == (Cursor{}) {
			return err
		}
	}
}
