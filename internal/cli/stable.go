package cli

import (
	"cmp"
	"fmt"
	"maps"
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

	// The leadership passes between nodes that cannot lead, and a status between two attempts shows
	// no error. An error is therefore kept for the time of -stable.
	leaderErr   error
	leaderErrAt time.Time

	preparing map[string]preparation // by election
}

// A preparation is the last report of a leader whose functions of BeforeLead had not yet succeeded.
type preparation struct {
	node string
	at   time.Time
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

	if g.leader {
		g.observePreparations(doc, now)
	}
}

// observePreparations updates g.preparing. Preparing is no failure, so the time of -stable does not
// begin again when it ends. A status between two leaders does not show that it has ended.
func (g *goal) observePreparations(doc console.Status, now time.Time) {
	if g.preparing == nil {
		g.preparing = map[string]preparation{}
	}

	// The next leader may have no console and so never report, which is why an entry expires.
	maps.DeleteFunc(g.preparing, func(_ string, p preparation) bool { return now.Sub(p.at) >= g.stable })

	for _, n := range doc.Nodes {
		for _, card := range n.Cards {
			var elector struct {
				Name              string
				Fenced, Preparing bool
			}
			if !n.Stats(card.Name, &elector) || !elector.Fenced {
				continue
			}

			if elector.Preparing {
				g.preparing[elector.Name] = preparation{node: g.program.label(doc, n), at: now}
			} else if g.preparing[elector.Name].at.Before(now) { // One status can show two leaders.
				delete(g.preparing, elector.Name)
			}
		}
	}
}

// unprepared returns an error for each election whose leader is still preparing.
func (h *history) unprepared() (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(h.preparing)) {
		errs = append(errs, fmt.Errorf("%s is still preparing to lead election %q: "+
			"check what its functions of BeforeLead wait for, or raise -within", h.preparing[name].node, name))
	}
	return errs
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

// lacksLeader reports whether card is that of an election without a working leader.
func lacksLeader(card console.CardStatus) bool {
	return strings.Contains(card.Error, nobodyLeads) || strings.Contains(card.Error, cannotPrepare)
}
