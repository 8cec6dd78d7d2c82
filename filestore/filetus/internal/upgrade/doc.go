// Package upgrade tests that the working tree continues the uploads that a release has begun. It
// builds testdata/server against the previous release, and testdata/frozen has the uploads of all.
package upgrade
