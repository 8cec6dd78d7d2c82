package demo_test

import (
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/demo"
	"github.com/nines-go/nines/internal/cli"
)

// Each database has its own discovery, which must not make a node that is down disappear.
func TestCommandsNameTheNodesThatTheyMiss(t *testing.T) {
	for driver, e := range servers {
		t.Run(driver, func(t *testing.T) {
			need(t, e)
			c, err := demo.LaunchOn(t.Context(), 3, driver)
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()

			program := &cli.Program{
				Name:     "chat",
				Path:     "/admin/ha/",
				Flags:    func(*flag.FlagSet, *cli.Target) {},
				Defaults: func(*cli.Target) (string, string, error) { return c.NodeURLs()[0], c.Token(), nil },
			}
			recycle := program.Button("db", "recycle", "", "database", "recycle connections", "")
			// expect waits until the command has that status, and that result for node3.
			expect := func(status int, node3 string) {
				t.Helper()
				until(t, func() string {
					var out strings.Builder
					got := recycle.Run(t.Context(), nil, &out)
					complete := strings.HasPrefix(out.String(), "node1: done\nnode2: done\nnode3: "+node3)
					if got != status || !complete || strings.Count(out.String(), "\n") != 3 {
						return fmt.Sprintf("status %d: %s", got, &out)
					}
					return ""
				})
			}
			bundle := func() string {
				var out strings.Builder
				args := []string{"-o", filepath.Join(t.TempDir(), "bundle.zip")}
				require.Equal(t, cli.ExitDone, program.Bundle(t.Context(), args, &out))
				return out.String()
			}

			for _, step := range []struct{ lose, restore string }{{"p 3", "p 3"}, {"k 3", "r 3"}} {
				require.NoError(t, c.Key(t.Context(), step.lose))
				expect(cli.ExitFailed, "not reached: ")
				require.Regexp(t, `\nmissing: node3 \S+: not reached: .*\n$`, bundle())
				client := console.Client{URL: c.NodeURLs()[0] + program.Path, Token: c.Token()}
				findings, err := client.Do(t.Context(), "doctor.json", nil)
				require.NoError(t, err)
				require.Regexp(t, `"node3"[^}]*does not respond`, string(findings))

				require.NoError(t, c.Key(t.Context(), step.restore))
				settled(t, c)
				expect(cli.ExitDone, "done")
				require.NotContains(t, bundle(), "missing")
			}
		})
	}
}
