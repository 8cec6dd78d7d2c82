package drills

import "github.com/nines-go/nines/internal/drills/laws"

func stall(r *rig, hold func()) {
	defer r.outage("stall")()
	r.db.Pause(0)
	defer r.db.Resume(0)
	hold()
}

func restart(r *rig, hold func()) {
	defer r.outage("restart", everything...)()
	r.db.Kill(0)
	hold()
	r.db.Start(0)
	r.db.administer(0)
}

// switchover moves the primary's address to a standby that has every acknowledged commit.
func switchover(r *rig, _ func()) {
	defer r.outage("switchover", everything...)()
	for _, n := range r.nodes {
		n.link.Cut()
		defer n.link.Heal()
	}
	standby := r.db.Len() - 1
	if r.setup.replica {
		r.db.PromoteWith(standby, 1)
	} else {
		r.db.Replayed()
		r.db.Promote(standby)
	}
	r.db.Kill(0)
	r.db.administer(standby)
	for _, n := range r.nodes {
		n.link.SetTarget(r.db.Addr(standby))
		n.link.Disconnect()
	}
}

func useOwnDisk(r *rig) {
	r.disk = r.db.OwnDisk(0)
	r.db.administer(0)
}

// fullDisk ends with a restart, because a server that cannot write its log exits or hangs.
func fullDisk(r *rig, hold func()) {
	defer r.outage("full disk", everything...)()
	r.disk.Fill()
	if r.db.isPostgres() {
		// The light load would take an hour to fill the present segment of the log. The server may
		// exit.
		_, _ = r.db.admin.Load().Exec("SELECT pg_switch_wal()")
	}
	hold()
	restart(r, r.disk.Free)
}

// serviceDown fails a check of the program that both web nodes have, and the worker has not.
func serviceDown(r *rig, hold func()) {
	defer r.fault(laws.Fault{Name: "service down"})()
	for _, n := range r.nodes[:len(webNames)] {
		defer n.begin("lose service", 0)()
	}
	hold()
}

func stallReplica(r *rig, hold func()) {
	defer r.fault(laws.Fault{Name: "replica stall"})()
	r.db.Pause(1)
	defer r.db.Resume(1)
	hold()
	r.settle()
}

func restartRedis(r *rig, hold func()) {
	defer r.fault(laws.Fault{Name: "Redis restart", Blocks: needBroker})()
	r.redis.Kill()
	hold()
	r.redis.Start(r.t)
}
