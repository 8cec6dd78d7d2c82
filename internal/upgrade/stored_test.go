package upgrade_test

import "testing"

func TestJobs(t *testing.T)       { onEachDatabase(t, roundTrip("jobs")) }
func TestSchedules(t *testing.T)  { onEachDatabase(t, roundTrip("schedules")) }
func TestMigrations(t *testing.T) { onEachDatabase(t, roundTrip("migrations")) }
func TestReceipts(t *testing.T)   { onEachDatabase(t, roundTrip("receipts")) }
func TestObjects(t *testing.T)    { onEachFileStore(t, roundTrip("objects")) }
func TestMirror(t *testing.T)     { onEachFileStore(t, roundTrip("mirror")) }
func TestConfig(t *testing.T)     { roundTrip("config")(newScenario(t)) }

func TestLeases(t *testing.T) {
	onEachDatabase(t, func(s scenario) {
		s.run(release, "leases/abandon")
		s.run(current, "leases/acquire")
		s.run(release, "leases/acquire")
		s.run(current, "leases/acquire")
	})
}
