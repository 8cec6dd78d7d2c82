package store

import (
	"context"
	"strings"
)

// fewJobs is the most that claimAll takes. Nodes that have read the same jobs compete for them,
// whereas a transaction skips to others.
const fewJobs = 16

// unsafeUpdate is the error with which sql_safe_updates can refuse an UPDATE with a join.
const unsafeUpdate = 1175

// claimOnMySQL is Claim for a queue without limits. A transaction takes five statements of its own, so
// a queue that may have few ready jobs is read first.
func (s Claims) claimOnMySQL(ctx context.Context, c Claim) (jobs []Claimed, err error) {
	if c.LikelyEmpty {
		var now int64
		ready, err := collect(ctx, s, func(id *int64) []any { return []any{id, &now} },
			`SELECT id, {start} FROM `+s.using("kind")+` WHERE {kind_lane}=`+s.quote(s.subqueue(c.Queue, c.Tenant))+
				` AND kind IN (`+s.kindList(c.Kinds)+`) LIMIT `+number(fewJobs+1))
		if len(ready) == 0 {
			return nil, err
		}
		if len(ready) <= min(c.Limit, fewJobs) && c.IDs == nil {
			if jobs, err := s.claimAll(ctx, c, ready, now); !s.d.HasCode(err, unsafeUpdate) {
				return jobs, err
			}
		}
	}

	err = s.InTx(ctx, func(tx *Store) error {
		jobs, err = tx.Claims().claim(ctx, c)
		return err
	})
	return jobs, err
}

// claimAll claims those of the jobs that are still ready and free, without a transaction. It reads them
// afterwards, because a job can be replaced until it is claimed. Their start time tells them from jobs
// that the owner has claimed before. If that read fails, the claim is lost like one without a response.
func (s Claims) claimAll(ctx context.Context, c Claim, ids []int64, now int64) ([]Claimed, error) {
	listed := ` FROM {by_id} WHERE id IN (` + numbers(ids) + `)`
	free := `(SELECT id AS free_id` + listed + ` AND state*1={ready} AND queue=` + s.quote(s.subqueue(c.Queue, c.Tenant)) +
		` AND kind IN (` + s.kindList(c.Kinds) + `) LIMIT ` + number(len(ids)) + ` {lock}) f STRAIGHT_JOIN {by_id} ON id=free_id`

	update := strings.Replace(s.claimUpdate(c, `1=1`), `{start}`, number(now), 1)
	if n, err := s.exec(ctx, strings.Replace(update, `{by_id}`, free, 1)); err != nil || n == 0 {
		return nil, err
	}

	columns := strings.Replace(s.claimedColumns(), `{start}`, `started_us`, 1)
	return collect(ctx, s, (*Claimed).fields, `SELECT `+columns+listed+
		` AND state+0={running} AND owner=`+s.quote(c.Owner)+` AND started_us=`+number(now))
}
