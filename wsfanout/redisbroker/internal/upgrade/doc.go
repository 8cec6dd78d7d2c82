// Package upgrade tests that the working tree reads the topics and revocations that a release has
// stored in Redis, and shares them with the release's hubs. It builds testdata/hub against each
// release that has this module.
package upgrade
