package store

import (
	"context"
	"database/sql"
	"maps"
	"slices"
	"strings"
)

const maxCandidates = 2000

// candidates narrows a search for a few unfinished jobs, which would otherwise read all finished
// ones. If only unfinished jobs can match f, and the indexes yield fewer than most, it returns the
// IDs of all jobs that may match. Otherwise it returns nil. live restricts the search to unfinished
// jobs whatever f says.
func (s Reports) candidates(ctx context.Context, f Filter, live bool, most int) ([]int64, error) {
	states := f.States
	if live {
		states = []string{OutPending, OutRunning}
	}
	if len(states) == 0 || f.Batch != 0 {
		return nil, nil
	}

	scans := map[string]string{} // by index
	for _, state := range states {
		switch state {
		case OutRunning, OutCancelRequested:
			scans["owner"] = `{runs}` + s.ownerOrder()
		case OutPending, OutRetryable:
			scans["claim"] = `{lane}>'' ORDER BY ` + s.ifMySQL(`lane`, `queue`)
			scans["due"] = `{waits} ORDER BY {waits_us}`
			scans["held"] = blockedJobs
		default:
			return nil, nil
		}
	}

	if index, where, err := s.keyScan(ctx, f); err != nil {
		return nil, err
	} else if index != "" {
		scans = map[string]string{index: where}
	}

	var parts []string
	for _, index := range slices.Sorted(maps.Keys(scans)) {
		parts = append(parts, `SELECT id FROM (SELECT id FROM `+s.using(index)+` WHERE `+scans[index]+
			` LIMIT `+s.limit(most)+`) page`)
	}
	ids, err := s.ids(ctx, strings.Join(parts, ` UNION ALL `))
	if err != nil || len(ids) >= most {
		return nil, err
	}
	return append([]int64{}, ids...), nil
}

// keyScan returns the index and the condition that find the unfinished jobs with a key of f, or "".
// The order keeps PostgreSQL from scanning the table.
func (s Reports) keyScan(ctx context.Context, f Filter) (index, where string, err error) {
	column := s.ifMySQL(`live_key`, `unique_key`)
	key := f.UniqueKey
	index = "unique"
	switch {
	case f.UniqueKey != "":
	case f.OrderKey != "":
		return "order", `order_turn IN ({has_turn},{in_line}) AND order_key=` + s.quote(f.OrderKey) + ` ORDER BY order_turn`, nil
	case f.LimitKey != "":
		index = "limit"
		column = `{live_key}`
		key = f.LimitKey
	case f.Schedule != "":
		return "live", `{live_of}=` + s.quote(f.Schedule) + ` AND state<{done}`, nil
	default:
		return "", "", nil
	}

	kinds := []Kind{{Name: f.Kind}}
	for last := (sql.NullString{Valid: f.Kind == ""}); last.Valid; { // both indexes begin with the kind
		err := s.one(ctx, `SELECT min(kind) FROM `+s.using(index)+` WHERE kind>`+s.quote(last.String)+
			s.ifMySQL(``, ` AND state<{done} AND `+column+` IS NOT NULL`), nil, &last)
		if err != nil {
			return "", "", err
		}
		kinds = append(kinds, Kind{Name: last.String})
	}

	return index, `kind IN (` + s.kindList(kinds) + `) AND ` + column + ` IN (` + s.quote(key) + `,` +
		s.quote(s.storedKey(key)) + `) AND state<{done} ORDER BY kind, ` + column, nil
}
