package main

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/jobs"
)

// scheduleRows measures the share of slots that run, if many schedules are due each second and a
// round trip to the database takes 20 ms. The schedules are functions of Every, or share one kind.
func scheduleRows(b *bench) ([]row, error) {
	for _, c := range []struct {
		name      string
		n         int
		functions bool
	}{{"50", 50, true}, {"1000", 1000, true}, {"1000.onekind", 1000, false}} {
		r := row{Name: "jobs.schedules." + c.name, Unit: "%", Ours: 100 * slotsThatRun(c.n, c.functions)}
		b.report(r.atLeast(0.95, 100, "all slots"))
	}
	return nil, nil
}

func slotsThatRun(schedules int, functions bool) float64 {
	const roundTrip, settle, window = 20 * time.Millisecond, 3 * time.Second, 10 * time.Second
	t := &labTB{}
	defer t.end()
	var link distantLink
	var calls atomic.Int64
	_, dsn := t.database("pgx")
	cfg := got(pgx.ParseConfig(dsn))
	cfg.DialFunc = link.dial
	db := sqlx.NewDb(stdlib.OpenDB(*cfg), "pgx")
	defer db.Close()
	db.SetMaxIdleConns(10)
	r := oursRunner(db, map[string]int{"default": schedules}, func(time.Duration) { calls.Add(1) })
	for i := range schedules {
		name := fmt.Sprint("check-", i)
		if functions {
			got(0, r.Every(name, time.Second, func(context.Context) error { calls.Add(1); return nil }))
		} else {
			got(0, r.Schedule(name, jobs.Every(time.Second), nop{}, nil))
		}
	}
	defer oursRun(r)()
	got(0, await("the schedules", 100*time.Millisecond, func() (bool, error) { return len(r.Stats().Schedules) == schedules, nil }))
	link.setDelay(roundTrip)
	time.Sleep(time.Until(time.Now().Add(settle).Truncate(time.Second))) // The window begins with a slot.
	calls.Store(0)
	time.Sleep(window)
	return float64(calls.Load()) / float64(schedules) / window.Seconds()
}

// A distantLink delays and counts the writes to its connections. pgx makes one for each round trip.
type distantLink struct {
	delay  atomic.Int64 // in nanoseconds
	writes atomic.Int64
}

func (l *distantLink) setDelay(d time.Duration) { l.delay.Store(int64(d)) }

func (l *distantLink) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return distantConn{conn, l}, err
}

type distantConn struct {
	net.Conn
	link *distantLink
}

func (c distantConn) Write(b []byte) (int, error) {
	c.link.writes.Add(1)
	time.Sleep(time.Duration(c.link.delay.Load()))
	return c.Conn.Write(b)
}
