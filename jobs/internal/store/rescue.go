package store

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Rescue takes up to 500 running jobs from owners that have no row.
func (s *Store) Rescue(ctx context.Context, limits map[string]int, defaultMaxAttempts int) ([]int64, error) {
	most := s.mostSQL(limits, defaultMaxAttempts)
	return s.take(ctx,
		`state=CASE WHEN cancel=1 OR attempt-uncounted>=`+most+` THEN {done} ELSE {ready} END,`+
			` outcome=CASE WHEN cancel=1 THEN 'cancelled' WHEN attempt-uncounted>=`+most+` THEN 'failed' ELSE 'retryable' END,`+
			` error='`+goneText+`', errors=`+s.goneSQL()+`, owner=NULL, done_us={now}`,
		`{runs} AND owner NOT IN (SELECT id FROM nines_job_nodes)`, `id`, 500)
}

func (s *Store) mostSQL(limits map[string]int, defaultMaxAttempts int) string {
	var b strings.Builder
	b.WriteString(`CASE WHEN max_attempts>0 THEN max_attempts`)
	for _, kind := range slices.Sorted(maps.Keys(limits)) {
		if !strings.ContainsAny(kind, `'\?{}`) { // what a text in SQL, or q, would take for something else
			fmt.Fprintf(&b, ` WHEN kind='%s' THEN %d`, kind, limits[kind])
		}
	}
	fmt.Fprintf(&b, ` ELSE %d END`, defaultMaxAttempts)
	return b.String()
}

func (s *Store) goneSQL() string {
	return s.concat(`errors`, s.asText(`attempt-uncounted`), "'\t'", s.asText(`{now}`), "'\t'", `node`, "'\t"+`"`+goneText+`"`+"\n'")
}

const goneText = "the node that ran it is gone"
