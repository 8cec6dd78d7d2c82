// Package upgrade tests that the working tree is compatible with the release: it opens the data
// that the release has stored, runs beside the release's nodes and serves the release's clients.
//
// The tests build two programs from each source tree: the chat server, and the application in
// testdata/fixture. scripts/release-tree provides the source of the release. With
// NINES_ENGINES=all, every test runs on every engine that package lab can start.
//
// Most stored formats are covered by four steps of the fixture, each in its own process:
//
//	write    The release stores data.
//	read     The release, then the working tree, compares it with explicit expected values.
//	update   The working tree continues the work: it runs the jobs, adds a migration, and so on.
//	reread   Both versions check the result, because old nodes keep running during an upgrade.
//
// To cover another case, add a row to a table of the fixture, such as jobCases, migrationCases or
// unusualKeys. To cover another format, add its steps to the fixture's main.go and its name to
// stored_test.go. If the release fails its own read step, the expected value is wrong; a failure
// after that step is an incompatibility.
package upgrade
