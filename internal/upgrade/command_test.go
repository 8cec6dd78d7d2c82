package upgrade_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
)

// The command nines of one version operates a mixed cluster through a console of the other.
func TestCommand(t *testing.T) {
	t.Parallel()
	withEach(t, since(t, 5), func(t *testing.T, old *version) {
		for _, order := range bothDirections(old) {
			driver, dsn := lab.Database(t)
			s := newScenario(t, old, "-driver", driver, "-dsn", dsn)
			peer, console := s.start(order.first, "console/serve"), s.start(order.second, "console/serve")
			peer.awaitLine("ready")
			console.awaitLine("ready")
			expect := func(t require.TestingT, status int, args ...string) string {
				cmd := newCommand(s.dir, append([]string{order.first.command}, args...))
				cmd.Env = append(cmd.Env, "NINES_URL="+console.lines("url")[0], "NINES_TOKEN=secret")
				out, err := cmd.CombinedOutput()
				require.Equal(t, status, cmd.ProcessState.ExitCode(), "%s: %v\n%s", cmd, err, out)
				return string(out)
			}
			eventually(t, func(t require.TestingT) {
				expect(t, 0, "status", "-expect", "2")
				require.Contains(t, expect(t, 0, "jobs"), "report")
			})
			expect(t, 2, "status", "-expect", "3")
			expect(t, 0, "jobs", "pause-queue", "default")
			expect(t, 0, "jobs", "resume-queue", "default")
			expect(t, 0, "jobs", "list", "-state", "failed", "-json")
			expect(t, 0, "drain", peer.lines("id")[0])
			eventually(t, func(t require.TestingT) { require.Contains(t, expect(t, 0, "nodes"), "draining") })
			expect(t, 1, "drain", console.lines("id")[0])
			peer.wait()
			console.wait()
		}
	})
}
