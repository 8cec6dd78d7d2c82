package upgrade_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/lab"
)

// once runs a command of the CLI against a node, requires its exit status, and returns its output.
func (c *chat) once(v *version, n *node, status int, args ...string) string {
	c.t.Helper()
	cmd := newCommand(c.dir, slices.Concat([]string{v.chat}, args, []string{"-config", n.config}))
	out, err := cmd.CombinedOutput()
	require.Equal(c.t, status, cmd.ProcessState.ExitCode(), "%s CLI %v against %s: %v\n%s", v.name, args, n.process.name, err, out)
	return strings.TrimSpace(string(out))
}

// Only the node of the release runs jobs, until it is upgraded.
func TestChatCommandsInAMixedCluster(t *testing.T) {
	t.Parallel()
	c := newChat(t, previous(t), 2, lab.Database, tcpLinks)
	c.stretched = true
	old, upgraded := c.nodes[0], c.nodes[1]
	for _, n := range c.nodes {
		text, err := os.ReadFile(n.config)
		require.NoError(t, err)
		var settings object
		require.NoError(t, json.Unmarshal(text, &settings))
		settings["MessageExportSettings"] = object{"EnableExport": true}
		settings["JobSettings"] = object{"RunJobs": n == old}
		require.NoError(t, os.WriteFile(n.config, toJSON(t, settings), 0o600))
	}
	c.start(c.old, c.nodes...)
	c.stop(upgraded)
	c.start(current, upgraded)

	// A deletion ends the session that the old node has cached, and that node keeps the name taken.
	ann := c.signIn("POST /api/v4/users", "ann")
	c.post(ann, message{Room: "lobby", ID: "1", Text: "for the record"})
	c.once(current, upgraded, 0, "user", "delete", "ann")
	require.Equal(t, http.StatusUnauthorized, c.request(old, ann, "GET /api/v4/users/me", nil).StatusCode)
	credentials := object{"username": "ann", "password": "größtes Pferd"}
	require.Equal(t, http.StatusUnauthorized, c.request(old, "", "POST /api/v4/users/login", credentials).StatusCode)
	require.Equal(t, http.StatusConflict, c.request(old, "", "POST /api/v4/users", credentials).StatusCode)

	// The old node runs a later job, and leaves the report alone.
	tomorrow := time.Now().UTC().AddDate(0, 0, 1).Format(time.DateOnly)
	report := c.once(current, upgraded, 0, "report", "create", "-from", "2001-01-01", "-to", tomorrow)
	c.once(current, old, 0, "jobs", "run", "retention")
	c.command(current, old, []string{"jobs", "history", "retention"}, "succeeded")
	require.Regexp(t, `compliance-report +pending`, c.once(current, old, 0, "jobs", "history"))

	// Each version's command drains a node of the other version, but not the last one.
	const refusal = "no other node is in service"
	c.once(c.old, upgraded, 0, "drain", "-grace", "10ms")
	require.Contains(t, c.once(current, old, 1, "drain"), refusal)
	c.stop(upgraded)
	c.start(current, upgraded)
	c.once(current, old, 0, "drain", "-grace", "10ms")
	require.Contains(t, c.once(c.old, upgraded, 1, "drain", "-grace", "10ms"), refusal)

	c.stop(old)
	c.start(current, old)
	c.once(current, upgraded, 0, "report", "get", report)
	text, err := os.ReadFile(filepath.Join(c.dir, report+".csv"))
	require.NoError(t, err)
	require.Contains(t, string(text), `"ann","for the record"`)
	c.stop(c.nodes...)
}
