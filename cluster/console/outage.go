package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// explainByOutage returns the verdict if a node cannot reach the database, and marks the nodes whose
// problems probably follow from that. Nearly every part fails then, each with a remedy of its own.
func explainByOutage(nodes []NodeStatus) (verdict Verdict, found bool) {
	var names []string
	var cause CardStatus
	responding := 0
	selfIsAffected := false
	for i := range nodes {
		n := &nodes[i]
		if n.Ready != nil {
			responding++
		}

		at := slices.IndexFunc(n.Cards, func(c CardStatus) bool { return c.Outage })
		if at < 0 {
			continue
		}
		n.Outage = true
		selfIsAffected = selfIsAffected || n.Self
		if names == nil || n.Self {
			cause = n.Cards[at]
		}
		names = append(names, cmp.Or(n.Name, n.ID))
	}
	if names == nil {
		return Verdict{}, false
	}

	// Links through the database fail with it, so the peers that do not respond may be well.
	for i := range nodes {
		if n := &nodes[i]; selfIsAffected && n.Ready == nil && n.Level != "green" {
			n.Outage = true
		}
	}

	from := ""
	switch {
	case len(names) == responding:
	case len(names) > 3:
		from = fmt.Sprintf(" from %d nodes", len(names))
	default:
		from = " from " + strings.Join(names, ", ")
	}
	return Verdict{"red", fmt.Sprintf("The database is unreachable%s: %s (%s)", from, cause.Remedy, cause.Error)}, true
}
