package main

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/wsfanout"
)

func init() {
	products["outbox"] = outboxRows
	groupsOf["outbox"] = []string{"postgres.listener", "postgres", "mysql"}
}

// outboxRows measures a burst of rows in one topic on three nodes of package ha, from the commit until
// a subscriber on another node has the last one. The limit is PublishBatch with the same messages.
func outboxRows(b *bench) (rows []row, _ error) {
	t := &labTB{}
	defer t.end()
	ctx, apps := startApps(t, b.group, 3, new(statementCount))
	time.Sleep(haSettle)
	hub, box := got(apps[0].Hub(nil)), got(apps[0].Outbox(ctx, nil))
	sub := got(got(apps[1].Hub(nil)).Subscribe(ctx, "orders", nil))
	name, before := "outbox."+b.group, heapMiB()
	for _, n := range []int{1000, 10_000} {
		values, batch := make([]string, n), make([]wsfanout.Publication, n)
		for i := range n {
			values[i] = fmt.Sprintf("('orders','%d')", i)
			batch[i] = wsfanout.Publication{Topic: "orders", Data: fmt.Append(nil, i)}
		}
		var relayed, batched []float64
		for range b.rounds {
			batched = append(batched, timeBurst(ctx, sub, n, func() error {
				_, err := hub.PublishBatch(ctx, batch)
				return err
			}))
			got(apps[0].DB().ExecContext(ctx, `INSERT INTO nines_outbox (topic, data) VALUES `+strings.Join(values, ",")))
			relayed = append(relayed, timeBurst(ctx, sub, n, func() error { return box.Flush(ctx, "orders") }))
			time.Sleep(b.length / 2) // The other relays finish, and the last rows are recorded.
		}
		r := row{Name: fmt.Sprint(name, ".", n), Unit: "ms", Ours: median(relayed), Limit: median(batched)}
		b.report(r.atMost(map[int]float64{1000: 10, 10_000: 6}[n], r.Limit, "PublishBatch"))
	}
	failures := row{Name: name + ".failures", Unit: "events", Goal: "0"}
	for _, app := range apps {
		events := app.Node().Stats().Events
		failures.Ours += float64(events[cluster.EventFailed])
	}
	failures.Met = new(failures.Ours == 0)
	return []row{failures, {Name: name + ".memory", Unit: "MiB", Ours: heapMiB() - before}}, nil
}

// timeBurst returns the milliseconds until sub has the messages 0 to n-1 that send publishes.
func timeBurst(ctx context.Context, sub *wsfanout.Subscription, n int, send func() error) float64 {
	began, sent := time.Now(), make(chan error, 1)
	go func() { sent <- send() }()
	for i := range n {
		if e := got(sub.Next(ctx)); string(e.Data) != fmt.Sprint(i) {
			panic(labError{fmt.Errorf("message %d of %d is %q, with the gap %q", i, n, e.Data, e.Gap)})
		}
	}
	took := time.Since(began)
	got(0, <-sent)
	return took.Seconds() * 1000
}

// heapMiB returns the live heap of this process in MiB.
func heapMiB() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc) / (1 << 20)
}
