package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/console"
)

// These are in the errors of Elector.Check. Released consoles give no other sign of them.
const (
	cannotPrepare = ": cannot prepare to lead"
	nobodyLeads   = ": nobody leads"
)

// A history is what consecutive statuses have shown. Its zero value has seen none.
type history struct {
	readySince map[string]time.Time // by ID, so a process that restarts begins again

	// Nodes that cannot lead take turns, and a status between two attempts shows no error.
	leaderErr   error
	leaderErrAt time.Time
}

func isReady(n console.NodeStatus) bool {
	return n.State == "alive" && !n.Draining && n.Ready != nil && *n.Ready
}

// observe adds a status to the goal's history.
func (g *goal) observe(doc console.Status, now time.Time) {
	readySince := map[string]time.Time{}
	for _, n := range doc.Nodes {
		if isReady(n) {
			readySince[n.ID] = cmp.Or(g.readySince[n.ID], now)
		}
	}
	g.readySince = readySince

	if err := g.checkLeaders(doc); err != nil {
		g.leaderErr = err
		g.leaderErrAt = now
	} else if now.Sub(g.leaderErrAt) >= g.stable {
		g.leaderErr = nil
	}
}

// checkLeaders returns an error if the goal needs leaders, and an election has no working one.
func (g *goal) checkLeaders(doc console.Status) error {
	if !g.leader {
		return nil
	}

	for _, n := range doc.Nodes {
		if i := slices.IndexFunc(n.Cards, lacksLeader); i >= 0 {
			return fmt.Errorf("%s has reported: %s", g.program.label(doc, n), oneLine(n.Cards[i].Error))
		}
	}
	return nil
}

func lacksLeader(card console.CardStatus) bool {
	return strings.Contains(card.Error, nobodyLeads) || strings.Contains(card.Error, cannotPrepare)
}
