package main_test

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	main "github.com/nines-go/nines/examples/embed"
	"github.com/nines-go/nines/internal/lab"
)

const long = 2 * time.Minute

const isProgram = "BE_EMBED"

// TestMain lets this test binary be the program.
func TestMain(m *testing.M) {
	if os.Getenv(isProgram) != "" {
		main.Main()
		return
	}
	os.Exit(m.Run())
}

// freeAddr is none that the system gives to connections: the program listens there later.
func freeAddr(t *testing.T) string {
	for range 200 {
		addr := fmt.Sprint("127.0.0.1:", 10000+rand.IntN(5000))
		if l, err := net.Listen("tcp", addr); err == nil {
			require.NoError(t, l.Close())
			return addr
		}
	}
	require.FailNow(t, "no free port")
	return ""
}

// TestProgram runs the program twice on one database: both become ready and end on SIGTERM with status 0.
// The first has no console token and admits local requests; the second requires its token.
func TestProgram(t *testing.T) {
	db := lab.Postgres(t, 0).URL(0)
	dir := t.TempDir()
	program, err := os.Executable()
	require.NoError(t, err)
	key := cluster.FormatKey(cluster.NewKey())

	var running []*exec.Cmd
	var logs [2]bytes.Buffer
	for i, token := range []string{"", "the token of the console"} {
		addr := freeAddr(t)
		cmd := exec.Command(program)
		cmd.Env = append(os.Environ(), "APP_DB="+db, "APP_FILES="+dir, "APP_KEY="+key, "APP_LISTEN="+addr, "APP_GOSSIP=127.0.0.1:0", isProgram+"=1")
		cmd.Env = append(cmd.Env, "APP_TOKEN="+token)
		cmd.Stderr = &logs[i]
		require.NoError(t, cmd.Start())
		running = append(running, cmd)
		t.Cleanup(func() { _ = cmd.Process.Kill() })
		require.Eventually(t, func() bool {
			res, err := http.Get("http://" + addr + "/readyz")
			if err != nil {
				return false
			}
			res.Body.Close()
			return res.StatusCode == http.StatusOK
		}, long, 50*time.Millisecond)
		ask := func(method, path, body string) string {
			req, err := http.NewRequest(method, "http://"+addr+"/ha/"+path, strings.NewReader(body))
			require.NoError(t, err)
			req.Header.Set("Content-Type", "application/json")
			req.Header.Set("Authorization", "Bearer "+token)
			res, err := http.DefaultClient.Do(req)
			require.NoError(t, err)
			defer res.Body.Close()
			text, err := io.ReadAll(res.Body)
			require.NoError(t, err)
			require.Equal(t, http.StatusOK, res.StatusCode, "%s", text)
			return string(text)
		}
		ask("GET", "", "")
		settings := ask("GET", "settings.json", "")
		require.Contains(t, settings, addr)
		require.NotContains(t, settings, key)
		if token != "" {
			require.NotContains(t, settings, token)
			res, err := http.Get("http://" + addr + "/ha/settings.json")
			require.NoError(t, err)
			res.Body.Close()
			require.Equal(t, http.StatusUnauthorized, res.StatusCode)
		}
		require.Contains(t, ask("GET", "logs.json", ""), "records")
		require.Regexp(t, `^\{\s*"results": \{(\s*"[^"]+": "",?)+\s*\}\s*\}\s*$`, ask("POST", "action", `{"card":"database","action":"recycle connections"}`))
	}
	for i, cmd := range running {
		require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
		done := make(chan error, 1)
		go func() { done <- cmd.Wait() }()
		select {
		case err := <-done:
			require.NoError(t, err, "%s", logs[i].String())
		case <-time.After(long):
			require.FailNow(t, "it did not end")
		}
	}
}
