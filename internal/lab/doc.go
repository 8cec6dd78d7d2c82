// Package lab starts real servers for tests: PostgreSQL with streaming standbys and with PgBouncer before it, MariaDB and
// MySQL with replicas, the object stores versitygw, MinIO and SeaweedFS, and SQLite files.
// Test code alone imports it.
//
// A server listens on a free loopback port and keeps its data in a folder of the test process, in memory where the machine has
// /dev/shm. It is stopped at the end of the test that started it; what is left when the test process ends, however it ends (a panic,
// a timeout, SIGKILL), is killed and removed by a small shell that waits for the end of a pipe from the test process.
// The data of a new server is a copy of a template, which the first test process makes in the user's cache folder, nines/lab.
//
// Where the binary of a server is missing, the test is skipped with the reason, or fails when the environment says CI=true: Need.
// With go test -short, every test that needs a server is skipped.
//
// Tests that must hold on every engine range over a matrix: Databases, ObjectStores, MySQLClusters
// or PostgresClusters. NINES_ENGINES=all adds MySQL 9, PostgreSQL 18 and SeaweedFS to them.
//
//	for name, open := range lab.Databases() {
//		t.Run(name, func(t *testing.T) { driver, dsn := open(t); … })
//	}
package lab
