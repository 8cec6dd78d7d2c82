// Package upgrade tests that the working tree opens the data that any release has stored, runs
// beside the nodes of the previous release and serves its clients. The nested modules filetus,
// natsbroker and redisbroker have tests of the same kind in their internal/upgrade.
//
// The tests run the chat server and the application in testdata/fixture. Those with the previous
// release also build cmd/nines, the chat with stretched timeouts from
// examples/chat/testdata/stretched, and testdata/centrifuge, which needs the module wscentrifuge too.
// scripts/release-tree provides the release's source. No older release is built.
//
// Most stored formats are covered by four steps of the fixture, each in its own process:
//
//	write    The release stores data.
//	read     The release, then the working tree, compares it with explicit expected values.
//	update   The working tree continues the work: it runs the jobs, adds a migration, and so on.
//	reread   Both versions check the result, because old nodes keep running during an upgrade.
//
// If the release fails its own read step, the expected value is wrong; a failure after that step is
// an incompatibility. These tests run on every database and kind of file store, and with
// NINES_ENGINES=all on every engine that package lab can start. Without that setting, the slow
// rolling upgrades of the chat run only on PostgreSQL.
//
// # Frozen data
//
// testdata/frozen has what the write steps of each release have left: dumps of PostgreSQL, MariaDB,
// MySQL 8 and SQLite, the objects of a bucket, directories, and values such as cursors. The tests
// whose names begin with TestFrozen load it, and run the other steps with the working tree alone.
// They move the times in a dump to the present, so that nothing has expired. The dumps of MySQL 8
// are loaded only with NINES_ENGINES=all.
//
// scripts/freeze adds the data of the previous release. Never edit or write an archive in another
// way. To look into one, use tar.
//
// To cover another case, add a row to a table of the fixture, such as jobCases, migrationCases or
// unusualKeys. The frozen data lacks that case, so limit it by the writer's number, as migrationCases
// does. To cover another format, add its steps to the fixture and its name to stored_test.go and
// frozenFormats, and run scripts/freeze. If no release has the format yet, add its name to
// frozenFormats and firstWriters instead. TestNextReleaseAsWriter then runs its steps with the
// working tree as the writer, and the freeze after the release saves it.
package upgrade
