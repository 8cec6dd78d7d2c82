package upgrade_test

import (
	"testing"

	"github.com/nines-go/nines/internal/lab"
)

// A node with SQLLinks joins a release over TCP, and the release still starts once the table exists.
func TestSQLLinksBesideARelease(t *testing.T) {
	t.Parallel()
	withEach(t, releases(t), func(t *testing.T, old *version) {
		onDatabase(t, old, lab.Database, func(s scenario) {
			leader := s.start(old, "peers/lead")
			leader.awaitLine("ready")
			s.run(current, "links/join")
			s.run(old, "peers/join")
			leader.wait()
		})
	})
}
