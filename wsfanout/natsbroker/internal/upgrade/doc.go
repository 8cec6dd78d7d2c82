// Package upgrade tests that the working tree opens the stream that a release has written, and
// shares it with the previous release's hubs. It builds testdata/hub against that release, and
// testdata/frozen has the streams of all.
package upgrade
