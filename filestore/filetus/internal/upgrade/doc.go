// Package upgrade tests that the working tree continues the uploads that a release has begun. It
// builds testdata/server against each release that has the module filetus.
package upgrade
