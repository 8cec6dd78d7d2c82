package upgrade_test

import "testing"

func TestJobs(t *testing.T)       { onEachDatabase(t, releases(t), roundTrip("jobs")) }
func TestSchedules(t *testing.T)  { onEachDatabase(t, releases(t), roundTrip("schedules")) }
func TestMigrations(t *testing.T) { onEachDatabase(t, releases(t), roundTrip("migrations")) }
func TestReceipts(t *testing.T)   { onEachDatabase(t, releases(t), roundTrip("receipts")) }
func TestObjects(t *testing.T)    { onEachFileStore(t, releases(t), roundTrip("objects")) }
func TestAttributes(t *testing.T) { onEachFileStore(t, since(t, 2), roundTrip("attributes")) }
func TestMirror(t *testing.T)     { onEachFileStore(t, releases(t), roundTrip("mirror")) }

func TestObjectsInSQL(t *testing.T)    { onEachDatabase(t, since(t, 4), roundTrip("objects")) }
func TestAttributesInSQL(t *testing.T) { onEachDatabase(t, since(t, 4), roundTrip("attributes")) }

// A release ignores the journal of Copy, and its writes to the target do not mislead the journal.
func TestCopies(t *testing.T) {
	onEachFileStore(t, releases(t), func(s scenario) {
		s.run(s.old, "copies/write")
		s.run(current, "copies/skip")
		s.run(current, "copies/skip-unread")
		s.run(s.old, "copies/change-source")
		s.run(s.old, "copies/change-target")
		s.run(current, "copies/repair")
		s.run(s.old, "copies/skip")
	})
}

func TestConfig(t *testing.T) {
	withEach(t, releases(t), func(t *testing.T, old *version) { roundTrip("config")(newScenario(t, old)) })
}

func TestJobRules(t *testing.T) {
	onEachDatabase(t, since(t, 2), func(s scenario) {
		roundTrip("rules")(s)
		s.run(current, "rules/finish")
	})
}

func TestOutbox(t *testing.T) {
	onEachDatabase(t, since(t, 2), func(s scenario) {
		roundTrip("outbox")(s)
		s.run(current, "outbox/insert")
		s.run(s.old, "outbox/relay")
	})
}

func TestOutboxRowsFromSQL(t *testing.T) {
	onEachDatabase(t, since(t, 3), func(s scenario) {
		s.run(s.old, "outbox/write-sql")
		s.run(current, "outbox/relay-sql")
	})
}

func TestBatchesTenantsAndDebouncedJobs(t *testing.T) {
	onEachDatabase(t, since(t, 3), func(s scenario) {
		roundTrip("batches")(s)
		for _, order := range bothDirections(s.old) {
			s.run(order.first, "batches/pause")
			s.run(order.second, "batches/resume")
		}
		s.run(current, "batches/finish")
	})
}

func TestSharedValues(t *testing.T)  { onEachDatabase(t, since(t, 3), roundTrip("shared")) }
func TestRateLimits(t *testing.T)    { onEachDatabase(t, since(t, 3), roundTrip("limits")) }
func TestDeviceCursors(t *testing.T) { onEachDatabase(t, since(t, 3), roundTrip("devices")) }

func TestLeases(t *testing.T) {
	onEachDatabase(t, releases(t), func(s scenario) {
		s.run(s.old, "leases/abandon")
		s.run(current, "leases/acquire")
		s.run(s.old, "leases/acquire")
		s.run(current, "leases/acquire")
	})
}
