// Package upgrade tests that the working tree reads the topics and revocations that a release has
// stored in Redis, and shares them with the previous release's hubs. It builds testdata/hub against
// that release, and testdata/frozen has the keys of all.
package upgrade
