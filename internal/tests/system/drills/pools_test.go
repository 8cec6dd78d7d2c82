package drills

import (
	"slices"
	"time"

	"github.com/nines-go/nines/internal/testrig/faultnet"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/tests/system/drills/laws"
)

// demote is a switchover after which the old master is a replica. It still has the nodes' sessions
// when its name moves.
func demote(r *rig, hold func()) {
	bystander := r.bystander()

	var end func()
	switch servers := r.db.servers.(type) {
	case *lab.MySQLCluster:
		writes := slices.Concat([]string{"queries", "commit", "transaction"}, laws.Calls)
		end = r.outage("demotion", writes...)
		servers.SetReadOnly(0, true)
		servers.Replayed()
		servers.Promote(1)
		servers.Follow(0, 1)
		r.db.administer(1)
	case *lab.PostgresCluster:
		end = r.outage("demotion", everything...)
		r.restartAsStandby(servers)
	}

	bystander.finish("transaction") // No one can replace its connection while it is in use.
	hold()

	for _, n := range r.nodes {
		n.link.SetTarget(r.db.Addr(r.db.Len() - 1))
	}
	end()
	r.promise(5*time.Second, "the name's move", "", "queries", "commit", "enqueue", "values")
}

// restartAsStandby is the only way to demote a primary of PostgreSQL. The nodes then reconnect to it.
func (r *rig) restartAsStandby(servers *lab.PostgresCluster) {
	for _, n := range r.nodes {
		n.link.Cut()
		defer n.link.Heal()
	}

	r.db.replacePrimary()
	servers.Rebuild(0, servers.Len()-1)
}

func separatePaths(r *rig) { r.separatePaths = true }

// refusePool imitates the death of a pooler that only the leader's application uses.
func refusePool(r *rig, _ func()) {
	n := r.leader()
	n.refuse(&n.link, laws.Fault{Name: "refused pool", Blocks: r.setup.needDatabase(), Ends: everything})
}

// refuseBackground does the same to the background pool, and spares the application's statements.
func refuseBackground(r *rig, _ func()) {
	n := r.leader()
	blocks := slices.DeleteFunc(r.setup.needDatabase(), func(op string) bool { return slices.Contains(laws.Statements, op) })
	n.refuse(&n.backgroundLink, laws.Fault{Name: "refused background", Blocks: blocks})
}

// refuse closes one of the node's paths until its peers have had to take over.
func (n *node) refuse(path **faultnet.Proxy, f laws.Fault) {
	r := n.rig
	f.Node = n.name
	f.Blocks = append(f.Blocks, "ready")
	f.Borrows = r.setup.maxSessions()
	defer r.fault(f)()

	(*path).Close()
	r.promise(10*time.Second, "the refusal", n.name, "leader", "fenced", "attempt", "schedule")
	*path = r.listen((*path).Addr(), r.db.Addr(0))
}

// idleWorker is a further node. It makes no calls of its own, and nobody asks for its checks. It has
// no peers, because any trouble with those makes a node run its checks by itself. It is thus
// another application, and has a database of this name.
const idleWorker = "idler"

// silenceWorker silences the full pool of an idle worker, which later needs all its connections.
func silenceWorker(r *rig, hold func()) {
	r.fault(laws.Fault{Name: "silent connections", Node: idleWorker})
	r.update(func(h *laws.History) { h.MaxSessions += r.setup.maxSessions() })

	r.db.exec("CREATE DATABASE "+idleWorker, r.db.either("ALTER DATABASE "+idleWorker+" OWNER TO drill",
		"GRANT ALL ON "+idleWorker+".* TO drill@'127.0.0.1'"))

	n := r.newNode(idleWorker)
	r.nodes = append(r.nodes, n)
	n.start()
	r.wait(brief) // The statements of its start would notice the silence.
	n.begin("use pool")

	n.link.Silence()
	hold()
	n.begin("use pool")
}
