package store

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
)

// Every node deletes old jobs, so a node that keeps them for long has to tell the others. It stores
// a KeepRule as JSON in nines_job_sweeps. Nodes with equal rules share a row.

const (
	// keepPlace and a hash of the rule name its row.
	keepPlace = "keep "
	// keepRuleTTL is how long a rule outlasts its last node, so that a restart of that node, or of the
	// whole cluster, deletes nothing.
	keepRuleTTL = 24 * time.Hour
	// keepRuleRenewal is the age at which a node stores its rule again.
	keepRuleRenewal = time.Hour
)

// A KeepRule asks all nodes to keep finished jobs.
type KeepRule struct {
	KeepUS map[string]int64 // by outcome
	// Kinds are those that some node had a worker for when the rule was stored. The rule covers them
	// and those of the nodes that are running. The rule of a node without workers has none, and covers
	// every kind.
	Kinds    []string
	StoredUS int64
}

func (r KeepRule) name() string {
	r.StoredUS = 0
	text, _ := json.Marshal(r) // the rule has only strings and numbers
	sum := sha256.Sum256(text)
	return keepPlace + hex.EncodeToString(sum[:16])
}

// ShareKeepRule stores own, unless it is empty or was stored lately, and returns the rules of other
// nodes. It deletes those that have expired.
func (s Control) ShareKeepRule(ctx context.Context, own KeepRule) (others []KeepRule, err error) {
	if s.Restricted() { // Such a user cannot delete jobs.
		return nil, nil
	}

	type row struct {
		name, place string
		now         int64
	}
	rows, err := collect(ctx, s, func(r *row) []any { return []any{&r.name, &r.place, &r.now} },
		`SELECT name, place, {now} FROM nines_job_sweeps WHERE name LIKE '`+keepPlace+`%' ORDER BY name`)
	if err != nil {
		return nil, err
	}

	if len(own.KeepUS) > 0 && len(own.Kinds) > 0 {
		if own.Kinds, err = s.withRunningKinds(ctx, own.Kinds); err != nil {
			return nil, err
		}
	}

	name := own.name()
	due := len(own.KeepUS) > 0
	for _, r := range rows {
		var rule KeepRule
		if json.Unmarshal([]byte(r.place), &rule) != nil {
			continue
		}

		switch age := r.now - rule.StoredUS; {
		case r.name == name:
			due = age >= keepRuleRenewal.Microseconds()
		case age < (keepRuleRenewal + keepRuleTTL).Microseconds():
			others = append(others, rule)
		default:
			// An expired rule has no effect, so a user who may not delete it can go on.
			_ = s.run(ctx, `DELETE FROM nines_job_sweeps WHERE name=? AND place=?`, r.name, r.place)
		}
	}
	if !due {
		return others, nil
	}

	if own.StoredUS, err = s.Now(ctx); err != nil {
		return nil, err
	}
	text, _ := json.Marshal(own)
	return others, s.savePlace(ctx, name, string(text))
}

// withRunningKinds returns kinds and those of all nodes, sorted.
func (s Control) withRunningKinds(ctx context.Context, kinds []string) ([]string, error) {
	nodes, err := s.Nodes().All(ctx)
	for _, n := range nodes {
		kinds = slices.Concat(kinds, strings.Fields(n.Kinds))
	}
	return distinct(kinds), err
}

// Spare makes Prune pass over the jobs that the rules keep longer than the retentions do. running
// has the kinds of this node.
func (s Control) Spare(ctx context.Context, retentions []Retention, rules []KeepRule, running []string) (err error) {
	if len(rules) > 0 {
		if running, err = s.withRunningKinds(ctx, running); err != nil {
			return err
		}
	}

	for i := range retentions {
		r := &retentions[i]
		var spared strings.Builder
		for _, rule := range rules {
			spared.WriteString(s.notKept(rule, running, r.keep))
		}

		if spared.String() != r.spared {
			r.spared = spared.String()
			r.fromUS = 0
		}
	}
	return nil
}

// notKept returns the condition that excludes the jobs which rule keeps for longer than keep, or "".
func (s Control) notKept(rule KeepRule, running []string, keep time.Duration) string {
	var kept []string
	for _, outcome := range slices.Sorted(maps.Keys(rule.KeepUS)) {
		if us := rule.KeepUS[outcome]; us > keep.Microseconds() {
			kept = append(kept, `outcome=`+s.quote(outcome)+` AND done_us+0>={start}-`+number(us))
		}
	}
	if len(kept) == 0 {
		return ""
	}

	condition := `(` + strings.Join(kept, ` OR `) + `)`
	if len(rule.Kinds) > 0 {
		kinds := distinct(slices.Concat(rule.Kinds, running))
		for i, kind := range kinds {
			kinds[i] = s.quote(kind)
		}
		condition += ` AND kind IN (` + strings.Join(kinds, ",") + `)`
	}
	return ` AND NOT (` + condition + `)`
}
