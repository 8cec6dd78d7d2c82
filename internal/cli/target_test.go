package cli_test

import (
	"flag"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/cli"
)

// The server imitates a console of 0.1.7, which has results only for the nodes that are up.
func TestActionNamesANodeThatTheConsoleOmits(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := `{"schema": 1, "nodes": [{"id": "2", "name": "b", "state": "dead"}, {"id": "1", "name": "a", "state": "alive",
			"cards": [{"name": "card", "actions": [{"name": "all", "every": true}, {"name": "one"}]}]}]}`
		if r.Method == http.MethodPost {
			response = `{"results": {"1": ""}}`
		}
		_, _ = io.WriteString(w, response)
	}))
	defer server.Close()

	program := &cli.Program{
		Flags:    func(*flag.FlagSet, *cli.Target) {},
		Defaults: func(*cli.Target) (string, string, error) { return server.URL, "", nil },
	}
	for _, c := range []struct {
		action, want string
		status       int
	}{
		{"all", "a: done\nb: not reached: dead\n", cli.ExitFailed},
		{"one", "a: done\n", cli.ExitDone},
	} {
		var out strings.Builder
		require.Equal(t, c.status, program.Button("", c.action, "", "card", c.action, "").Run(t.Context(), nil, &out))
		require.Equal(t, c.want, out.String())
	}
}
