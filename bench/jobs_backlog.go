package main

import (
	"fmt"
	"time"
)

// This file measures one node that works off a backlog, until the database has all results.

// shipmentWorkers are the values of shipment.Worker.
var shipmentWorkers = []string{"complete", "output", "fail"}

// ownTrips are the round trips of a worker's own transaction: it begins, updates the order,
// completes the job and commits. A library can save only those that it adds to them.
const ownTrips = 4

// resultRows measures near the database, where each party has its usual workers.
func resultRows(b *bench) ([]row, error) {
	t := &labTB{}
	defer t.end()
	server := newDurableServer(t, "pgx")

	near := roundTrips[:2]
	for _, worker := range shipmentWorkers {
		scenario := func(roundTrip time.Duration) string {
			return fmt.Sprintf("jobs.results.%s.%dms", worker, roundTrip.Milliseconds())
		}

		all := tally{}
		for round := range b.rounds {
			for _, party := range b.backlogParties(round, true) {
				s := openBacklogShop(server, party, usualWorkers(party), worker)
				for _, roundTrip := range near {
					all.add(scenario(roundTrip), party, s.backlog(worker, 3000, roundTrip))
				}
				s.close()
			}
		}

		for _, roundTrip := range near {
			b.report(all.backlogRows(scenario(roundTrip), worker)...)
		}
	}
	return nil, nil
}

// distantRows measures far from the database. There the number of workers decides which library is
// faster, so all parties of a row have the same.
func distantRows(b *bench) ([]row, error) {
	t := &labTB{}
	defer t.end()
	server := newDurableServer(t, "pgx")

	roundTrip := b.calls.RoundTrip
	for _, worker := range shipmentWorkers {
		backlog := 5000 // It takes several claims even with manyWorkers.
		if worker == "complete" {
			backlog = 1000 // The pool limits these jobs to about 200 a second.
		}

		for _, workers := range []int{fewWorkers, manyWorkers} {
			scenario := fmt.Sprintf("jobs.distant.%s.%d", worker, workers)

			all := tally{}
			for round := range b.rounds {
				for _, party := range b.backlogParties(round, workers == usualWorkers("river")) {
					s := openBacklogShop(server, party, workers, worker)
					all.add(scenario, party, s.backlog(worker, backlog, roundTrip))
					s.close()
				}
			}
			b.report(all.backlogRows(scenario, worker)...)
		}
	}
	return nil, nil
}

// backlogParties returns the parties of a round. River with its defaults is slow, so a quick run
// measures it only once.
func (b *bench) backlogParties(round int, withDefaults bool) []string {
	isDue := round == 0 || !b.quick
	if withDefaults && isDue {
		return []string{"ours", "river", "river tuned"}
	}
	return []string{"ours", "river tuned"}
}

// openBacklogShop starts one node, and runs a few jobs to open its connections.
func openBacklogShop(server *durableServer, party string, workers int, worker string) *shop {
	s := openShop(server, party, 1, workers)
	s.backlog(worker, 200, 0)
	return s
}

// backlogRows returns a row for each figure of a scenario.
func (t tally) backlogRows(scenario, worker string) (rows []row) {
	for _, figure := range []string{"rate", "trips", "statements", "commits", "server", "client"} {
		r := t.row(scenario, "ours", figure)
		switch {
		case figure == "rate":
			r = r.relativeTo(r.Peers["river tuned"])
		case figure == "trips" && worker == "complete":
			r = r.atMost(1.05, ownTrips, "the application's own")
		}
		rows = append(rows, r)
	}
	return rows
}
