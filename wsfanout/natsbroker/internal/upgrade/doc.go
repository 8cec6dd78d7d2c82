// Package upgrade tests that the working tree opens the stream that a release has written, and
// shares it with the release's hubs. It builds testdata/hub against each release.
package upgrade
