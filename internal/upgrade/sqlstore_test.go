package upgrade_test

import "testing"

// withoutLinks returns the releases whose sqlstore cannot follow an append.
func withoutLinks(t *testing.T) []*version { return since(t, 4)[:2] }

// withMarkers returns the only release whose sqlstore records downloads and deletes content early.
func withMarkers(t *testing.T) []*version { return since(t, 5)[:1] }

// Appends keep the chunks that an old release is reading, whichever version created the tables.
func TestChunksOfAnOldReaderOutlastAppends(t *testing.T) {
	inBothOrders(t, withoutLinks(t), func(s scenario, first, _ *version) {
		s.run(first, "appends/write")
		reader := s.start(s.old, "appends/download")
		reader.awaitLine("reading")
		s.run(current, "appends/extend")
		reader.wait()
	})
}

// After a rollback, the release reads and extends the file, and deletes the links and the canary.
// A download that has yet to follow those links outlasts the release's appends.
func TestChunksAfterARollback(t *testing.T) {
	onEachDatabase(t, withoutLinks(t), func(s scenario) {
		s.run(current, "appends/write")
		reader := s.start(current, "appends/download-at-once")
		reader.awaitLine("reading")
		s.run(current, "appends/extend")
		s.run(current, "appends/require-one-copy")
		s.run(s.old, "appends/extend")
		reader.wait()
		s.run(s.old, "appends/sweep")
		s.run(s.old, "appends/download")
	})
}

// The release must not delete early what the working tree is reading without a record.
func TestChunksOfANewReader(t *testing.T) {
	onDatabases(t, withMarkers(t), forProtocols, func(s scenario) {
		writer := s.start(s.old, "chunks/churn")
		writer.awaitLine("open")
		reader := s.start(current, "chunks/write")
		reader.awaitLine("reading")
		writer.wait()
		reader.wait()
	})
}

// The marker rows of a node that crashed go after their hour, and appends then free chunks again.
func TestChunksBesideMarkerRows(t *testing.T) {
	onEachDatabase(t, withMarkers(t), func(s scenario) {
		s.run(s.old, "appends/write")
		s.run(s.old, "appends/leave-markers")
		s.run(current, "appends/extend")
		s.run(current, "appends/sweep")
		s.run(current, "appends/extend")
		s.run(current, "appends/require-one-copy")
		s.run(s.old, "appends/download")
	})
}

// Both versions free chunks at once, follow a chain of each other's links, and sweep those links.
func TestChunksBehindLinks(t *testing.T) {
	inBothOrders(t, since(t, 6), func(s scenario, first, second *version) {
		s.run(first, "appends/write")
		reader := s.start(first, "appends/download-at-once")
		reader.awaitLine("reading")

		for _, writer := range []*version{second, first} {
			s.run(writer, "appends/extend")
			s.run(writer, "appends/require-one-copy")
		}
		reader.wait()

		s.run(second, "appends/sweep")
		s.run(first, "appends/download-at-once")
	})
}

// Appends free nothing while a store of the other version has KeepUnused.
func TestChunksBesideKeepUnused(t *testing.T) {
	inBothOrders(t, since(t, 6), func(s scenario, writer, other *version) {
		s.run(writer, "appends/write")
		keeper := s.start(other, "appends/keep")
		keeper.awaitLine("open")
		s.run(writer, "appends/extend")
		keeper.wait()
	})
}
