package main_test

import (
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/testenv"
)

func TestUserCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := settings(dir)
	s := serve(t, dir, "node", cfg)
	require.Eventually(t, s.ready, long, 20*time.Millisecond)
	ann := signUp(t, s.url, "ann")
	user := func(want int, args ...string) string {
		t.Helper()
		code, out, stderr := run(t, nil, slices.Concat([]string{"user"}, args, []string{"-config", s.file})...)
		require.Equal(t, want, code, "%v:\n%s%s", args, out, stderr)
		return out + stderr
	}
	signIn := func(password string) int {
		code, _, err := ann.post(s.url, "/api/v4/users/login", map[string]string{"username": "ann", "password": password})
		require.NoError(t, err)
		return code
	}

	require.Contains(t, user(1, "deactivate", "nobody"), `there is no user "nobody"`)
	require.Equal(t, "ann is deactivated\n", user(0, "deactivate", "Ann"))
	require.Regexp(t, `ann +local +deactivated`, user(0, "list"))
	user(0, "activate", "ann")
	require.JSONEq(t, `[{"name": "ann", "source": "local", "state": "active"}]`, user(0, "list", "-json"))

	_, generated, _ := strings.Cut(user(0, "reset-password", "ann"), "new password: ")
	require.Equal(t, http.StatusOK, signIn(strings.TrimSpace(generated)))
	cmd := exec.Command(chat, "user", "reset-password", "-stdin", "ann", "-config", s.file)
	cmd.Env, cmd.Stdin = testenv.With(), strings.NewReader("battery staple\r\n")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NotContains(t, string(out), "battery")
	require.Equal(t, http.StatusOK, signIn("battery staple"))

	require.Equal(t, "ann is deleted\n", user(0, "delete", "ann"))
	require.Equal(t, http.StatusUnauthorized, signIn("battery staple"))
	require.Contains(t, user(1, "activate", "ann"), "cannot be undone")
	require.JSONEq(t, `[]`, user(0, "list", "-json"))
}
