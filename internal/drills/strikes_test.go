package drills

import (
	"slices"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/drills/laws"
)

// A strike takes one node away while hold runs.
type strike func(n *node, hold func())

func kill(n *node, hold func()) {
	defer n.rig.fault(laws.Fault{Name: "kill", Node: n.name, Stops: true, Ends: everything})()
	n.kill()
	hold()
	n.start()
}

// freeze lets the timeout of any call in flight expire.
func freeze(n *node, hold func()) {
	defer n.rig.fault(laws.Fault{Name: "freeze", Node: n.name, Stops: true, Blocks: laws.Calls})()
	n.signal(syscall.SIGSTOP)
	defer n.signal(syscall.SIGCONT)
	hold()
}

// cut holds the node's traffic with the database. Its sessions keep their locks.
func cut(n *node, hold func()) {
	defer n.rig.fault(laws.Fault{Name: "cut", Node: n.name, Blocks: append(n.rig.setup.needDatabase(), "ready")})()
	n.link.Cut()
	defer n.link.Heal()
	hold()
}

// untilTakeover keeps a node away until the others work without it.
func (s strike) untilTakeover(n *node, hold func()) {
	s(n, func() {
		hold()
		n.rig.settle()
	})
}

func onLeader(s strike) func(*rig, func()) {
	return func(r *rig, hold func()) { s.untilTakeover(r.leader(), hold) }
}

// inFence strikes the leader inside a fenced transaction, which runs a statement of the given
// length.
func inFence(s strike, statement time.Duration) func(*rig, func()) {
	return func(r *rig, hold func()) {
		var n *node
		var finish func()
		var err error
		r.await(rigTimeout, func(*laws.History) bool { // The leader may be handing over to an older node.
			n = r.leader()
			finish, err = n.tryToBegin("hold fence", statement)
			return err == nil
		})
		require.NoError(r.t, err)
		defer finish()
		r.wait(pollInterval) // lets the statement reach the server
		s.untilTakeover(n, hold)
	}
}

func inMutex(s strike) func(*rig, func()) {
	return func(r *rig, hold func()) {
		n := r.leader()
		defer n.begin("hold mutex", 0)()
		s.untilTakeover(n, hold)
	}
}

func startOn(version string) func(*rig) {
	return func(r *rig) {
		r.version = version
		// No build may delay the restart of a node.
		r.builder.program(r.t, previous, r.setup)
		r.builder.program(r.t, current, r.setup)
	}
}

func rollTo(version string) func(*rig, func()) {
	return func(r *rig, _ func()) {
		r.version = version
		r.replaceNodes()
	}
}

// replaceNodes restarts one node at a time.
func (r *rig) replaceNodes() {
	for _, n := range slices.Backward(r.nodes) {
		end := r.fault(laws.Fault{Name: "restart", Node: n.name, Stops: true, Ends: everything})
		n.shutDown()
		n.start()
		end()
		r.settle()
		// Like the manual's script, wait until the hub has copied its messages to the new process.
		r.await(laws.Bound, func(h *laws.History) bool {
			return !slices.ContainsFunc(h.FailingChecks(), func(c laws.Record) bool { return c.Name == "sockets" })
		})
	}
}
