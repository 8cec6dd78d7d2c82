package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
)

// growthGroups measure how the work of a cluster grows with its data and its nodes.
var growthGroups = map[string]func(b *bench, engine string){
	"backlog": backlogRows, "scale": scaleRows, "reader": readerRows,
	"schedules": registrationRows, "loops": loopRows, "expiry": expiryRows,
}

func init() {
	for _, name := range slices.Sorted(maps.Keys(growthGroups)) {
		groupsOf["growth"] = append(groupsOf["growth"], name+".postgres", name+".mysql")
	}
	products["growth"] = func(b *bench) ([]row, error) {
		name, engine, _ := strings.Cut(b.group, ".")
		growthGroups[name](b, engine)
		return nil, nil
	}
}

func (b *bench) growthRow(name, unit string, ours float64) row {
	return row{Name: "growth." + b.group + "." + name, Unit: unit, Ours: ours}
}

const outboxColumns = `nines_outbox (topic, data)`

func (g *growthRig) subscribe(app *ha.App) *wsfanout.Subscription {
	return got(got(app.Hub(nil)).Subscribe(g.ctx, "orders", nil))
}

// relay commits rows, and returns the milliseconds from then until sub has them all in order.
func (g *growthRig) relay(sub *wsfanout.Subscription, rows int) float64 {
	g.insert(rows, outboxColumns, `'orders', {n}`)
	return timeBurst(g.ctx, sub, rows, func() error { return nil })
}

// backlogRows counts the work of ten nodes for an import into a new outbox.
func backlogRows(b *bench, engine string) {
	const rows = 100_000
	g := newGrowthRig(engine)
	defer g.end()
	apps := g.open(10)
	g.run(apps)

	sub := g.subscribe(apps[1])
	g.insert(rows, outboxColumns, `'orders', {n}`)
	uncommitted := g.work("outbox").rows // Polls pass over the import for as long as it takes.
	took := timeBurst(g.ctx, sub, rows, func() error { return nil })
	time.Sleep(statisticsLag)

	var publishes float64
	for _, app := range apps {
		publishes += float64(got(app.Hub(nil)).Stats().Published)
	}
	b.report(
		b.growthRow("publishes", "per row", publishes/rows).atMost(1, 1.5, "1.5"),
		b.growthRow("reads", "per row", (g.work("outbox").rows-uncommitted)/rows).atMost(1, 30, "30"),
		b.growthRow("reads.uncommitted", "per row", uncommitted/rows),
		b.growthRow("time", "ms", took),
	)
}

// scaleRows compares the times of two sizes of import on three nodes.
func scaleRows(b *bench, engine string) {
	g := newGrowthRig(engine)
	defer g.end()
	apps := g.open(3)
	g.run(apps)
	sub := g.subscribe(apps[1])

	var small []float64
	for range b.rounds {
		small = append(small, g.relay(sub, 10_000))
		time.Sleep(time.Second)
	}

	r := b.growthRow("100000", "ms", g.relay(sub, 100_000))
	r.Limit = median(small)
	b.report(r.atMost(15, r.Limit, "10,000 rows"))
}

// readerRows counts the rows of an import that reach a steady reader before its first loss.
func readerRows(b *bench, engine string) {
	const rows = 8000
	g := newGrowthRig(engine)
	defer g.end()
	apps := g.open(3)
	g.run(apps)
	sub := g.subscribe(apps[1])
	g.insert(rows, outboxColumns, `'orders', {padded}`)

	received := 0
	for received < rows {
		e := got(sub.Next(g.ctx))
		if e.Gap != "" && e.Filled {
			continue
		}
		if strings.TrimSpace(string(e.Data)) != fmt.Sprint(received) {
			break
		}
		received++
		time.Sleep(5 * time.Millisecond)
	}
	b.report(b.growthRow("received", "rows", float64(received)).atLeast(1, rows, "all"))
}

// registrationRows counts the statements that store new schedules, and then the reads of idle nodes
// that have all registered the same 20,000.
func registrationRows(b *bench, engine string) {
	g := newGrowthRig(engine)
	defer g.end()
	apps := g.open(3)
	register := func(app *ha.App, from, to int) {
		runner := got(app.Jobs(nil))
		for i := from; i < to; i++ {
			got(0, runner.Schedule(fmt.Sprint("customer-", i), jobs.Cron("0 3 29 2 *"), nop{}, nil))
		}
	}

	// The figure includes the other statements on the table while the node starts.
	register(apps[0], 0, 600)
	g.start(apps[:1])
	g.until(func() bool { return g.number(`SELECT COUNT(*) FROM nines_job_schedules`) > 600 })
	b.report(b.growthRow("register.600", "statements", g.work("schedules").statements).atMost(1, 30, "30"))

	register(apps[0], 600, 20_000)
	register(apps[1], 0, 20_000)
	register(apps[2], 0, 20_000)
	g.run(apps[1:])
	g.until(func() bool { return g.number(`SELECT COUNT(*) FROM nines_job_schedules`) > 20_000 })
	time.Sleep(2 * statisticsLag)

	const window = 200 * time.Second // in which each node reads the list once
	before := g.work("schedules")
	time.Sleep(window)
	rate := (g.work("schedules").rows - before.rows) / window.Seconds()
	b.report(b.growthRow("idle.20000", "rows/s", rate).atMost(1, 500, "500"))
}
