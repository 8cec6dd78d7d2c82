package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/nines-go/nines/cluster"
)

// sharedCodes are the codes of problems outside the reporting node, which most nodes are likely to
// report alike.
var sharedCodes = []string{cluster.CodeUnreachable, cluster.CodeDiscovery, cluster.CodeSeed}

// subject identifies the problem that r describes. It omits the times and details that differ
// between nodes.
func subject(r Reason) string {
	about, _, _ := strings.Cut(r.Text, " since ")
	about, _, _ = strings.Cut(about, ": ")
	return r.Code + " " + about
}

// mergeSharedReasons lists each of the responding node's problems with one of the sharedCodes only
// once. It removes the problem from the other nodes and adds their names to its text.
func mergeSharedReasons(nodes []NodeStatus) {
	at := slices.IndexFunc(nodes, func(n NodeStatus) bool { return n.Self })
	if at < 0 {
		return
	}
	self := &nodes[at]

	for i := range self.Reasons {
		r := &self.Reasons[i]
		if !slices.Contains(sharedCodes, r.Code) {
			continue
		}

		key := subject(*r)
		var also []string
		for j := range nodes {
			if n := &nodes[j]; j != at {
				before := len(n.Reasons)
				n.Reasons = slices.DeleteFunc(n.Reasons, func(r Reason) bool { return subject(r) == key })
				if len(n.Reasons) < before {
					also = append(also, cmp.Or(n.Name, n.ID))
					n.Level = n.worstLevel()
				}
			}
		}

		if len(also) > 0 {
			r.Text += fmt.Sprintf(" (also reported by %s)", listNames(also))
		}
	}
}

// listNames joins up to three names, and only counts a longer list.
func listNames(names []string) string {
	if len(names) > 3 {
		return fmt.Sprintf("%d other nodes", len(names))
	}
	return strings.Join(names, ", ")
}

// addDisagreements adds a reason to each member that is alive or draining for the responding node,
// but suspect, failed or dead for another. The usual cause is a network partition.
func addDisagreements(nodes []NodeStatus, results map[string]nodeResult[report]) {
	names := map[string]string{}
	for _, n := range nodes {
		names[n.ID] = cmp.Or(n.Name, n.ID)
	}

	for i := range nodes {
		n := &nodes[i]
		var by []string
		state := ""
		for id, a := range results {
			if a.Value == nil || id == n.ID {
				continue
			}
			switch sees := a.Value.Sees[n.ID]; sees {
			case "suspect", "failed", "dead":
				if n.State == "alive" || n.State == "draining" {
					by = append(by, names[id])
					state = sees
				}
			}
		}

		if len(by) > 0 {
			slices.Sort(by)
			n.add(Reason{
				Code:   "unlike",
				Level:  "amber",
				Text:   fmt.Sprintf("%s is %s according to %s", names[n.ID], state, strings.Join(by, ", ")),
				Remedy: "let every host reach every other over TCP and UDP; if the node has just rejoined, wait a second",
			})
		}
	}
}

// configCodes are the codes of problems that last as long as the configuration does. In the
// verdict, any other problem of the same level takes precedence.
var configCodes = []string{cluster.CodeKeyless, cluster.CodeAddress}

// verdictOf returns the line at the top of the page: the worst problem of any node, with its
// remedy.
func verdictOf(nodes []NodeStatus) Verdict {
	present := 0
	found := 0
	weight := 0
	worst := Verdict{Level: "green"}

	// note considers one problem. The level decides its weight. A problem of the configuration
	// weighs less than the others of its level, and more than any of a lower one.
	note := func(level, code, text, remedy string) {
		w := 2 * rank[level]
		if w > 0 {
			found++
		}
		if slices.Contains(configCodes, code) {
			w--
		}
		if w <= weight {
			return
		}

		if remedy != "" {
			text += ": " + remedy
		}
		worst = Verdict{level, text}
		weight = w
	}

	for _, n := range nodes {
		name := cmp.Or(n.Name, n.ID)
		if n.State == "alive" || n.State == "suspect" || n.State == "draining" {
			present++
		}

		for _, r := range n.Reasons {
			text := r.Text
			if !strings.HasPrefix(text, name+" ") {
				text = name + ": " + text
			}
			note(r.Level, r.Code, text, r.Remedy)
		}
		for _, c := range n.Cards {
			note(c.Level, "", name+", "+c.line(), c.Remedy)
		}
		if n.Error != "" {
			note("amber", "", name+" does not respond to the console: "+n.Error, "")
		}
	}

	switch {
	case worst.Level == "green":
		worst.Text = fmt.Sprintf("%d of %d nodes are healthy", present, len(nodes))
	case found > 1:
		worst.Text += fmt.Sprintf(" (and %d more)", found-1)
	}
	return worst
}
