package store

import (
	"context"
	"database/sql"
	"slices"
	"strconv"
)

// LimitKey identifies jobs that share a concurrency limit.
type LimitKey struct{ Kind, Key string }

// KeyBatch limits KeysWithRoom.
const KeyBatch = 100

// AdmitLimited makes as many jobs ready as their keys have room for.
func (s *Store) AdmitLimited(ctx context.Context, keys []LimitKey) (let int, err error) {
	byKind := map[string][]string{}
	for _, k := range keys {
		if !slices.Contains(byKind[k.Kind], k.Key) {
			byKind[k.Kind] = append(byKind[k.Kind], k.Key)
		}
	}
	for kind, keys := range byKind {
		n := 0
		err := s.InTx(ctx, func(tx *Store) error {
			n = 0
			if err := tx.lock(ctx, "limit "+kind); err != nil {
				return err
			}
			for _, key := range keys {
				m, err := tx.letKey(ctx, kind, key)
				if err != nil {
					return err
				}
				n += m
			}
			return nil
		})
		if err != nil {
			return let, err
		}
		let += n
	}
	return let, nil
}

func (s *Store) letKey(ctx context.Context, kind, key string) (let int, err error) {
	var busy int64
	err = s.one(ctx, `SELECT count(*) FROM nines_jobs WHERE kind=? AND {live_key}=? AND state<{done} AND held={no_hold} AND state IN ({ready},{running})`, []any{kind, key}, &busy)
	if err != nil {
		return 0, err
	}
	var ids []int64
	full := false
	err = s.each(ctx, `SELECT id, limit_max FROM nines_jobs WHERE kind=? AND {live_key}=? AND state<{done} AND held={for_limit} AND state={scheduled} ORDER BY priority, run_us, id LIMIT 1000`, []any{kind, key}, func(rows *sql.Rows) error {
		var id, most int64
		if err := rows.Scan(&id, &most); err != nil {
			return err
		}
		if full = full || busy >= most; !full {
			ids = append(ids, id)
			busy++
		}
		return nil
	})
	if err != nil || len(ids) == 0 {
		return 0, err
	}
	n, err := s.exec(ctx, `UPDATE nines_jobs SET state={ready}, held={no_hold} WHERE state={scheduled} AND held={for_limit} AND id IN (`+numbers(ids)+`)`)
	return int(n), err
}

// KeysWithRoom returns keys that have waiting jobs and room.
func (s *Store) KeysWithRoom(ctx context.Context) (keys []LimitKey, err error) {
	const busy = `(SELECT count(*) FROM nines_jobs b WHERE b.kind=w.kind AND b.state<{done} AND b.{live_key}=w.limit_key AND b.held={no_hold} AND b.state IN ({ready},{running}))`
	const waiting = `{live_key} IS NOT NULL AND state<{done} AND {waits} AND held={for_limit}`
	query := `SELECT kind, limit_key FROM (SELECT kind, limit_key, max(limit_max) AS most FROM nines_jobs WHERE ` + waiting + ` GROUP BY kind, limit_key) w WHERE ` + busy + ` < most LIMIT ` + strconv.Itoa(KeyBatch)
	err = s.each(ctx, query, nil, func(rows *sql.Rows) error {
		var k LimitKey
		err := rows.Scan(&k.Kind, &k.Key)
		keys = append(keys, k)
		return err
	})
	return keys, err
}
