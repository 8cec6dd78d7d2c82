// Package failover tests all parts together on a database that fails over under Patroni, or that is
// restored from a backup. It has only tests.
package failover
