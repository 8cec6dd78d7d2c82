package upgrade_test

import (
	"testing"

	"github.com/nines-go/nines/internal/lab"
)

var bothDirections = []struct{ first, second *version }{{release, current}, {current, release}}

// Nodes of both versions share flags, configuration, a leader, a mutex and job queues.
func TestPeers(t *testing.T) {
	t.Parallel()
	for _, order := range bothDirections {
		t.Run(order.first.name+" leads", func(t *testing.T) {
			onEachDatabase(t, func(s scenario) {
				leader := s.start(order.first, "peers/lead")
				leader.awaitLine("ready")
				s.run(order.second, "peers/join")
				leader.wait()
			})
		})
	}
}

// A dbrouter session token from one version gives read-your-writes consistency in the other.
func TestSessionTokens(t *testing.T) {
	t.Parallel()
	for name, start := range lab.PostgresClusters() {
		t.Run(name, func(t *testing.T) { testSessionTokens(t, "postgres", start(t, 1)) })
	}
	for name, start := range lab.MySQLClusters() {
		t.Run(name, func(t *testing.T) { testSessionTokens(t, "mysql", start(t, 1)) })
	}
}

type replicatedDatabase interface {
	DSN(server int) string
	Exec(server int, query string)
	PauseReplay(server int)
	ResumeReplay(server int)
	Replayed()
}

func testSessionTokens(t *testing.T, driver string, db replicatedDatabase) {
	const master, replica = 0, 1
	s := newScenario(t, "-driver", driver, "-dsn", db.DSN(master), "-replica", db.DSN(replica))
	db.Exec(master, "CREATE TABLE note (body text)")
	db.Exec(master, "INSERT INTO note VALUES ('')")
	for _, order := range bothDirections {
		db.Replayed()
		db.PauseReplay(replica)
		s.run(order.first, "tokens/issue")
		s.run(order.second, "tokens/lagging")
		db.ResumeReplay(replica)
		s.run(order.second, "tokens/caught-up")
	}
}
