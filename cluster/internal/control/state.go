package control

import "github.com/nines-go/nines/internal/part/serving"

// A state is what a node knows about another process.
type state int

const (
	ended state = iota // it has left or crashed, or has nothing to do with this cluster

	// These processes are in the view.
	linked    // its link works
	stalled   // its link is down, does not respond or has only just come back
	separated // it has no link, but its reports arrive in another way

	// These processes are outside the view, and have been members or have sent reports.
	rival    // its report is current, and not passive
	yielded  // its report is current and passive
	expiring // its reports have stopped, but the lease of its last row may not have ended
	lost     // it has failed or died, and may not have noticed the separation yet
	silent   // it has failed, and there is no table to show whether it runs
	absent   // it has no row that gives authority, but may regain the database before its links
	dormant  // it has been absent for long; see presence.go
	unaware  // it may consider this node dormant, and so have authority without a row

	// These processes run, but have no current report. See Machine.presumeGroup.
	presumed // it counts as a member of a healthy group
	junior   // it is expected to yield to this node

	// The rows of these processes are older than this node, which they may not have noticed yet.
	preceding // nothing else is known
	restarted // its port on this node's host is closed, so it is nearly always a crashed predecessor

	// These stand for any processes whose rows the node has not been able to read.
	refused    // one has tried to join
	unread     // the node is alone, and has not yet read discovery
	unreadable // the same, and discovery fails
	hidden     // the node is alone, and none could reach it through the database
)

// effects are the consequences of a process for the verdict.
type effects uint

const (
	counted     effects = 1 << iota // its report goes to serving.Decide
	apart                           // this node reports that the two have no link
	missing                         // it may run without a link, so authority needs a lease
	watched                         // the same, but a read of the table renews the lease
	uncertain                       // it may belong to another side, and counts against a majority
	awaited                         // it may have authority, and waiting will tell
	unconfirmed                     // it may not wait for this node, which thus has no authority
	needsReport                     // it may be looking for this node's report in the table
	cutOff                          // it is outside the view, and may be healthier than this node
	unreported                      // the same for a member of the view
)

// effectsOf holds the effects that every process in a state has.
var effectsOf = [...]effects{
	ended:      0,
	linked:     counted,
	stalled:    counted | missing | uncertain,
	separated:  counted | missing | apart,
	rival:      counted | missing | apart | awaited,
	yielded:    counted | missing | apart,
	expiring:   missing | uncertain | awaited,
	lost:       missing | uncertain | awaited,
	silent:     missing | uncertain | cutOff,
	absent:     missing,
	dormant:    watched,
	unaware:    missing | uncertain | awaited,
	presumed:   counted | missing | apart,
	junior:     missing | uncertain,
	preceding:  unconfirmed | awaited,
	restarted:  unconfirmed,
	refused:    unconfirmed | awaited | missing | cutOff,
	unread:     unconfirmed | awaited,
	unreadable: unconfirmed | awaited | missing,
	hidden:     unconfirmed,
}

// any reports whether e includes at least one of the others.
func (e effects) any(others effects) bool { return e&others != 0 }

// when returns e if the condition holds, and otherwise no effects.
func (e effects) when(condition bool) effects {
	if condition {
		return e
	}
	return 0
}

// A process is the classification of one process.
type process struct {
	serving.Process
	state state
	also  effects // those that do not follow from the state
}

func (p process) effects() effects { return effectsOf[p.state] | p.also }

// A summary sums up the processes.
type summary struct {
	effects                   // of any process
	running []serving.Process // the processes that are counted
	apart   []string
	side    []string // this node and the linked members
	others  []string // the uncertain processes
	silent  int      // the argument of serving.Decide: the members whose state is unknown
	stalled bool     // the link to a member of the view is down or does not respond
	faults  bool     // the checks of a member of the view fail or have just recovered
}

// summarize sums up the processes other than self.
func summarize(self string, processes []process) summary {
	n := len(processes) + 1
	c := summary{side: append(make([]string, 0, n), self), running: make([]serving.Process, 0, n)}

	for _, p := range processes {
		e := p.effects()
		c.effects |= e
		inView := p.state == linked || p.state == stalled || p.state == separated
		c.stalled = c.stalled || p.state == stalled
		c.faults = c.faults || (inView && p.Recent != "")

		if e.any(counted) {
			c.running = append(c.running, p.Process)
		}
		switch {
		case p.state == linked:
			c.side = append(c.side, p.ID)
		case e.any(apart):
			c.apart = append(c.apart, p.ID)
		}
		if e.any(uncertain) {
			c.others = append(c.others, p.ID)
		}

		switch {
		case e.any(cutOff):
			c.silent++
		case e.any(unreported):
			c.silent += 2 // one of them offsets its place in the group
		}
	}
	return c
}
