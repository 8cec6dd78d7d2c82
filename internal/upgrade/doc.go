// Package upgrade tests that the working tree opens the data that any release has stored, runs
// beside the nodes of the previous release and serves its clients. The tests of protocols also run
// with older releases, although docs/compatibility.md promises only their stored data.
//
// The tests build two programs from each source tree: the chat server, and the application in
// testdata/fixture. From the fourth release on, rolling upgrades run the chat with stretched
// timeouts, from examples/chat/testdata/stretched. From the fifth on, the tests also build
// cmd/nines, and from the sixth on testdata/centrifuge, which needs the module wscentrifuge too.
// scripts/release-tree lists the releases and provides their source. The nested modules filetus,
// natsbroker and redisbroker have tests of the same kind in their internal/upgrade.
//
// The stored data of every release is checked in every SQL dialect and kind of file store, and with
// NINES_ENGINES=all on every engine that package lab can start. Tests of the protocols between
// versions run with every release on PostgreSQL, and with one release in each dialect. Without that
// setting, the slow rolling upgrades of the chat start only from the latest release, on PostgreSQL.
// In make test-all, the tests that call withPeers run only with the oldest and the newest release.
//
// Most stored formats are covered by four steps of the fixture, each in its own process:
//
//	write    The release stores data.
//	read     The release, then the working tree, compares it with explicit expected values.
//	update   The working tree continues the work: it runs the jobs, adds a migration, and so on.
//	reread   Both versions check the result, because old nodes keep running during an upgrade.
//
// To cover another case, add a row to a table of the fixture, such as jobCases, migrationCases or
// unusualKeys. To cover another format, add its steps to the fixture and its name to
// stored_test.go. A file of the fixture whose name ends in _since2.go is left out before the second
// release, and so on; it registers its own steps. If a release fails its own read step, the
// expected value is wrong; a failure after that step is an incompatibility.
package upgrade
