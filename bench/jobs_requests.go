package main

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// roundTrips are the delays that are added between the application and PostgreSQL.
var roundTrips = []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond}

// figures are the results of one measurement, by the keys of figureUnits.
type figures map[string]float64

var figureUnits = map[string]string{
	"rate": "jobs/s", "p50": "ms", "p99": "ms", "statements": "a job", "commits": "a job", "trips": "a job",
	"server": "CPU ms a job", "client": "CPU ms a job",
}

// A tally holds the figures of all rounds, by scenario, party and figure.
type tally map[[3]string][]float64

func (t tally) add(scenario, party string, f figures) {
	for name, value := range f {
		key := [3]string{scenario, party, name}
		t[key] = append(t[key], value)
	}
}

// row returns the median of one of our parties beside those of River.
func (t tally) row(scenario, party, figure string) row {
	r := row{Name: scenario, Unit: figureUnits[figure], Ours: median(t[[3]string{scenario, party, figure}]), Peers: map[string]float64{}}
	if party != "ours" {
		r = r.also(party)
	}
	for _, peer := range []string{"river", "river tuned"} {
		if values := t[[3]string{scenario, peer, figure}]; values != nil {
			r.Peers[peer] = median(values)
		}
	}
	return r.also(figure)
}

// requestRows measures three nodes that get a steady stream of requests, each of which enqueues a
// job in its transaction. The party "interval" is ours with a ClaimInterval.
func requestRows(b *bench) ([]row, error) {
	for _, c := range []requestCase{
		{"pgx", 200, roundTrips, []string{"ours", "interval", "river", "river tuned"}, 10},
		{"mysql", 40, roundTrips[:1], []string{"ours", "interval"}, 18},
	} {
		c.report(b, c.measure(5*b.length))
	}
	return nil, nil
}

type requestCase struct {
	driver     string
	rate       int // requests a second
	roundTrips []time.Duration
	parties    []string
	statements float64 // the goal for each job with a ClaimInterval
}

func (c requestCase) scenario(roundTrip time.Duration) string {
	return fmt.Sprintf("jobs.requests.%s.%dms", c.driver, roundTrip.Milliseconds())
}

func (c requestCase) measure(length time.Duration) tally {
	t := &labTB{}
	defer t.end()
	server := newDurableServer(t, c.driver)

	all := tally{}
	for _, party := range c.parties {
		s := openShop(server, party, 3, usualWorkers(party))
		s.stream(c.rate, 3*time.Second, c.roundTrips[len(c.roundTrips)-1]) // The cluster and the pools settle.
		for _, roundTrip := range c.roundTrips {
			all.add(c.scenario(roundTrip), party, s.stream(c.rate, length, roundTrip))
		}
		s.close()
	}
	return all
}

func (c requestCase) report(b *bench, all tally) {
	for _, roundTrip := range c.roundTrips {
		for _, figure := range []string{"p50", "p99", "statements", "commits", "server", "client"} {
			r := all.row(c.scenario(roundTrip), "interval", figure)
			if figure == "statements" {
				r = r.atMost(1, c.statements, fmt.Sprint(c.statements))
			} else if river := r.Peers["river"]; figure == "server" && river > 0 {
				r = r.atMost(0.5, river, "River's defaults")
			}
			b.report(all.row(c.scenario(roundTrip), "ours", figure), r)
		}
	}
}

// A shop is the nodes of one party on new tables.
type shop struct {
	labTB
	server *durableServer
	nodes  []shopNode
	orders int
	delays chan time.Duration // from each request until the start of its job
}

func openShop(server *durableServer, party string, nodes, workers int) *shop {
	server.reset()
	s := &shop{server: server, delays: make(chan time.Duration, 10_000)}
	for range nodes {
		s.nodes = append(s.nodes, startShopNode(&s.labTB, server, party, workers, func(job shipment) { s.delays <- time.Since(job.At) }))
	}
	return s
}

// close stops the nodes, and checks that each effect has happened once.
func (s *shop) close() {
	s.server.link.setDelay(0)
	s.end()
	if n := s.server.number(`SELECT count(*) FROM orders WHERE shipped<>1`); n > 0 {
		s.Fatalf("%v orders were not shipped exactly once", n)
	}
}

// finish waits for the results of n jobs, and returns their delays in milliseconds. It does not
// query the database before all have started.
func (s *shop) finish(n int) (ms []float64) {
	for range n {
		ms = append(ms, (<-s.delays).Seconds()*1000)
	}
	got(0, await("the results", 25*time.Millisecond, func() (bool, error) {
		return s.server.number(s.nodes[0].unfinished) == 0, nil
	}))
	return ms
}

func (s *shop) backlog(worker string, n int, roundTrip time.Duration) figures {
	all := make([]shipment, n)
	for i := range all {
		s.orders++
		all[i] = shipment{Order: s.orders, Worker: worker}
	}
	if worker == "complete" {
		got(s.server.admin.Exec(`INSERT INTO orders SELECT generate_series($1::int, $2::int), 0`, all[0].Order, s.orders))
	}

	time.Sleep(300 * time.Millisecond) // River sends no notification soon after another.
	s.server.link.setDelay(roundTrip)
	s.nodes[0].fill(all)
	return s.server.measure(n, func() { s.finish(n) })
}

func (s *shop) stream(rate int, length, roundTrip time.Duration) figures {
	s.server.link.setDelay(roundTrip)
	errs := make([]error, int(length.Seconds()*float64(rate)))

	var delays []float64
	f := s.server.measure(len(errs), func() {
		var requests sync.WaitGroup
		began := time.Now()
		for i := range errs {
			time.Sleep(time.Duration(i)*time.Second/time.Duration(rate) - time.Since(began))
			s.orders++
			job := shipment{Order: s.orders, At: time.Now(), Worker: "complete"}
			requests.Go(func() { errs[i] = s.nodes[i%len(s.nodes)].request(job) })
		}
		requests.Wait()
		got(0, errors.Join(errs...))
		delays = s.finish(len(errs))
	})

	f["p50"] = quantile(delays, 0.5)
	f["p99"] = quantile(delays, 0.99)
	return f
}
