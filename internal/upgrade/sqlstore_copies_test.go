package upgrade_test

import "testing"

// Appends need no more room than they did in release 0.1.3, although its sweep deletes the working
// tree's canary, and they spare its download. After a rollback, the release frees room at once.
func TestChunksOfAppendsInARollingDeploy(t *testing.T) {
	onEachDatabase(t, withMarkers(t), func(s scenario) {
		s.run(s.old, "appends/write")
		writer := s.start(current, "copies/extend")
		writer.awaitLine("open")

		reader := s.start(s.old, "appends/download")
		reader.awaitLine("reading")
		s.run(s.old, "copies/await-pin")
		writer.wait()
		reader.wait()

		s.run(s.old, "copies/extend")
		s.run(current, "appends/download-at-once")
	})
}

// In tables of release 0.1.3, each version spares the other's suspension, frees room beside it, and
// sweeps the one that a crash has left.
func TestChunksBesideASuspension(t *testing.T) {
	inBothOrders(t, since(t, 7), func(s scenario, first, second *version) {
		s.run(withMarkers(s.t)[0], "appends/write")
		holder := s.start(first, "suspension/hold")
		holder.awaitLine("open")
		s.run(second, "suspension/spare")
		s.run(second, "copies/extend")
		holder.wait()

		s.run(second, "appends/sweep")
		s.run(first, "appends/download-at-once")
	})
}
