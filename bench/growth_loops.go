package main

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// The values of the column state of nines_jobs.
const jobScheduled, jobReady, jobDone = 0, 1, 3

// insertJobs adds jobs to the paused queue. They are due at a time, and if done, have ended then.
func (g *growthRig) insertJobs(rows, state int, at time.Time) {
	outcome := `'pending', 0`
	if state == jobDone {
		outcome = fmt.Sprintf(`'succeeded', %d+n`, at.UnixMicro())
	}
	g.insert(rows, `nines_jobs (state, run_us, outcome, done_us, kind, queue, args, node, note, error,
		priority, deadline_us, attempt, uncounted, max_attempts, held, cancel, progress, created_us, started_us)`,
		fmt.Sprintf(`%d, %d+n, %s, 'nop', 'paused', '{}', '', '', '', 0,0,0,0,1,0,0,0,1,0`, state, at.UnixMicro(), outcome))
}

// insertExpiring adds sent messages and finished jobs from a time, and values and limits that last
// an hour longer.
func (g *growthRig) insertExpiring(rows int, at time.Time) {
	expires := at.Add(time.Hour).UnixMicro()
	g.insertJobs(rows, jobDone, at)
	g.insert(rows, `nines_outbox (topic, sent_at)`, fmt.Sprintf(`'orders', %d+n`, at.UnixMicro()))
	g.insert(rows, `nines_kv (name, value, expires_us)`, fmt.Sprintf(`{n}, '', %d+n`, expires))
	g.insert(rows, `nines_rate_limits (name, used, pending, result, calls, expires_us)`,
		fmt.Sprintf(`{n}, 1, 0, 0, '', %d+n`, expires))
}

// analyze gives the planner the statistics that a table has after a while.
func (g *growthRig) analyze() {
	command := `ANALYZE TABLE `
	if g.driver == "pgx" {
		command = `ANALYZE `
	}
	for _, table := range growthTables {
		got(g.admin.ExecContext(g.ctx, command+table))
	}
}

// loopRows counts the work of the background loops on tables in which nothing is due.
func loopRows(b *bench, engine string) {
	for _, nodes := range []int{3, 10} {
		for _, rows := range []int{10_000, 100_000} {
			countLoops(b, engine, nodes, rows)
		}
	}
}

func countLoops(b *bench, engine string, nodes, rows int) {
	g := newGrowthRig(engine)
	defer g.end()
	got(0, g.open(1)[0].Close()) // This creates the tables. A file store is measured when it opens.

	tomorrow := time.Now().Add(24 * time.Hour)
	g.insertExpiring(rows, time.Now().Add(-time.Minute))
	g.insertJobs(rows, jobScheduled, tomorrow)
	g.insertJobs(rows, jobReady, time.Now())
	g.insert(rows, `nines_files (name, version, size, sha256, modified_us, attributes)`, `{n}, {n}, 0, '', 1, ''`)
	g.insert(rows, `nines_job_schedules (name, next_us, spec, zone, kind, queue, args, catch_up, overlap,
		priority, max_attempts, catch_max, jitter_us, deadline_us, paused, last_us)`,
		fmt.Sprintf(`CONCAT(n), %d, 'every 24h0m0s', '', 'nop', 'default', '{}', 'latest', 'skip', 0,1,0,0,0,0,0`,
			tomorrow.UnixMicro()))
	g.analyze()
	g.run(g.open(nodes))
	time.Sleep(statisticsLag)

	start := map[string]tableWork{}
	for name := range growthTables {
		start[name] = g.work(name)
	}
	window := time.Minute
	if b.quick {
		window /= 2
	}
	time.Sleep(window)

	for _, name := range slices.Sorted(maps.Keys(start)) {
		end := g.work(name)
		prefix := fmt.Sprintf("%s.%dx%d.", name, nodes, rows)
		b.report(
			b.growthRow(prefix+"start", "rows", start[name].rows),
			b.growthRow(prefix+"reads", "rows/s", (end.rows-start[name].rows)/window.Seconds()),
			b.growthRow(prefix+"statements", "statements/s", (end.statements-start[name].statements)/window.Seconds()),
		)
	}
}

// expiryRows counts the reads of nodes that all begin to delete the same expired rows.
func expiryRows(b *bench, engine string) {
	countExpiry(b, engine, 3, 10_000)
	countExpiry(b, engine, 10, 100_000)
}

func countExpiry(b *bench, engine string, nodes, rows int) {
	g := newGrowthRig(engine)
	defer g.end()
	apps := g.open(nodes)
	expired := time.Now().AddDate(-1, 0, 0)
	g.insertExpiring(rows, expired)
	g.analyze()
	g.run(apps)

	// The newest row is deleted last.
	newest := map[string]string{
		"jobs": fmt.Sprint("id=", rows), "outbox": fmt.Sprint("id=", rows),
		"values": fmt.Sprintf("name='%d'", rows-1), "limits": fmt.Sprintf("name='%d'", rows-1),
	}
	for name, where := range newest {
		g.until(func() bool { return g.number(`SELECT COUNT(*) FROM `+growthTables[name]+` WHERE `+where) == 0 })
	}
	time.Sleep(statisticsLag)

	for _, name := range slices.Sorted(maps.Keys(newest)) {
		b.report(b.growthRow(fmt.Sprintf("%s.%dx%d", name, nodes, rows), "reads per row", g.work(name).rows/float64(rows)))
	}
}
