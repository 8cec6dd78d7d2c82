package store

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/nines-go/nines/internal/dialect"
)

// Claimer is the process that claims.
type Claimer struct{ Owner, Node string }

// Claimed is a job that has been claimed.
type Claimed struct {
	ID, Attempt, Uncounted, MaxAttempts, DueUS, DeadlineUS, Priority, RunUS, Now int64
	Kind, Schedule, LimitKey, Errors, Position, Args                             string
}

// claimedColumns are what a worker needs to know; what earlier attempts left behind is read only where there were some.
func claimedColumns(table string, first string) string {
	return strings.ReplaceAll(`@id, @attempt, @uncounted, @max_attempts, @kind, COALESCE(@schedule,''), COALESCE(@due_us,0), @deadline_us, @priority, @run_us, COALESCE(@limit_key,''),
		CASE WHEN @attempt>`+first+` THEN @errors ELSE '' END, CASE WHEN @attempt>`+first+` THEN @position ELSE '' END, @args, {now}`, "@", table)
}

const pickColumns = ` FROM nines_jobs WHERE {lane}=? AND kind IN (%s) ORDER BY priority, run_us, id LIMIT ? {lock}`

// claimSQL returns the statement that takes the first jobs of a queue. The node's own row must be there: without it nobody would
// notice its death. Arguments: on PostgreSQL and SQLite those of claim.
func (s *Store) claimSQL(kinds int) string {
	pick := `SELECT id` + fmt.Sprintf(pickColumns, marks(kinds))
	const set = `state={running}, outcome='running', cancel=0, started_us={now}, owner=?, node=?`
	const mine = `EXISTS (SELECT 1 FROM nines_job_nodes n WHERE n.id=?)`
	if s.d == dialect.Postgres {
		return `WITH c AS MATERIALIZED (` + pick + `) UPDATE nines_jobs j SET attempt=j.attempt+1, ` + set + ` FROM c WHERE j.id=c.ID AND ` + mine + ` RETURNING ` + claimedColumns("j.", "1")
	}
	return `UPDATE nines_jobs SET attempt=attempt+1, ` + set + ` WHERE id IN (` + pick + `) AND ` + mine + ` RETURNING ` + claimedColumns("", "1")
}

// Claim takes up to limit jobs of a queue, in the order in which they are to start.
func (s *Store) Claim(ctx context.Context, c Claimer, queue string, kinds []string, limit, most int) (out []Claimed, err error) {
	switch {
	case most == 0 && s.d != dialect.MySQL:
		out, err = s.claimOn(ctx, c, queue, kinds, limit)
	default:
		err = s.InTx(ctx, func(tx *Store) error {
			out = nil
			if most > 0 {
				if err := tx.lock(ctx, "queue "+queue); err != nil {
					return err
				}
				var running int
				if err := tx.one(ctx, `SELECT count(*) FROM nines_jobs WHERE {runs} AND queue=?`, []any{queue}, &running); err != nil {
					return err
				}
				if limit = min(limit, most-running); limit <= 0 {
					return nil
				}
			}
			out, err = tx.claimOn(ctx, c, queue, kinds, limit)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	slices.SortFunc(out, func(a, b Claimed) int { // RETURNING promises no order
		return cmp.Or(cmp.Compare(a.Priority, b.Priority), cmp.Compare(a.RunUS, b.RunUS), cmp.Compare(a.ID, b.ID))
	})
	return out, nil
}

func (s *Store) claimOn(ctx context.Context, c Claimer, queue string, kinds []string, limit int) (out []Claimed, err error) {
	pickArgs := []any{queue}
	for _, k := range kinds {
		pickArgs = append(pickArgs, k)
	}
	pickArgs = append(pickArgs, limit)
	setArgs := []any{c.Owner, c.Node}
	scan := func(rows *sql.Rows) error {
		var c Claimed
		err := rows.Scan(&c.ID, &c.Attempt, &c.Uncounted, &c.MaxAttempts, &c.Kind, &c.Schedule, &c.DueUS, &c.DeadlineUS, &c.Priority, &c.RunUS, &c.LimitKey, &c.Errors, &c.Position, &c.Args, &c.Now)
		out = append(out, c)
		return err
	}
	switch s.d {
	case dialect.Postgres: // in the order of the text
		err = s.each(ctx, s.claimSQL(len(kinds)), slices.Concat(pickArgs, setArgs, []any{c.Owner}), scan)
		return out, err
	case dialect.SQLite:
		err = s.each(ctx, s.claimSQL(len(kinds)), slices.Concat(setArgs, pickArgs, []any{c.Owner}), scan)
		return out, err
	}
	query := `SELECT ` + claimedColumns("", "0") + fmt.Sprintf(pickColumns, marks(len(kinds)))
	if err := s.each(ctx, query, pickArgs, scan); err != nil || len(out) == 0 {
		return nil, err
	}
	ids := make([]int64, len(out))
	for i := range out {
		out[i].Attempt++
		ids[i] = out[i].ID
	}
	slices.Sort(ids)
	n, err := s.exec(ctx, `UPDATE nines_jobs SET attempt=attempt+1, state={running}, outcome='running', cancel=0, started_us={now}, owner=?, node=? WHERE id IN (`+
		numbers(ids)+`) AND EXISTS (SELECT 1 FROM nines_job_nodes n WHERE n.id=?)`, c.Owner, c.Node, c.Owner)
	if err != nil || n == 0 {
		return nil, err
	}
	return out, nil
}

// ClaimSQL returns the first statement of a claim of one kind.
func (s *Store) ClaimSQL() string {
	if s.d == dialect.MySQL {
		return s.Expand(`SELECT ` + claimedColumns("", "0") + fmt.Sprintf(pickColumns, marks(1)))
	}
	return s.Expand(s.claimSQL(1))
}
