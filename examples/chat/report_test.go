package main_test

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReportCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := settings(dir)
	cfg["MessageExportSettings"] = section{"EnableExport": true}
	s := serve(t, dir, "node", cfg)
	require.Eventually(t, s.ready, long, 20*time.Millisecond)
	report := func(want int, args ...string) string {
		t.Helper()
		code, out, stderr := run(t, nil, slices.Concat([]string{"report"}, args, []string{"-config", s.file})...)
		require.Equal(t, want, code, "%v:\n%s%s", args, out, stderr)
		return strings.TrimSpace(out + stderr)
	}

	first := time.Now().UTC().Format(time.DateOnly)
	ann := signUp(t, s.url, "ann")
	ann.say("1", "the share price\x1b", s)
	ann.say("2", "lunch", s)
	last := time.Now().UTC().Format(time.DateOnly)

	name := report(0, "create", "-from", first, "-to", last, "-users", "Ann", "-words", "merger, share price")
	file := filepath.Join(dir, "report.csv")
	report(0, "get", name, "-o", file)
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Regexp(t, "^seq,time,.*\r\n.*,\"ann\",\"the share price\x1b\",.*\r\n$", string(text))

	// These are the usual ways to ask for everything.
	name = report(0, "create", "-from", "0001-01-01", "-to", "9999-12-31")
	report(0, "get", name, "-o", file)
	require.Contains(t, string(read(t, file)), "lunch")

	// This server accepts connections and never responds, like one that is frozen.
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()
	require.Contains(t, report(3, "get", name, "-url", silent.Addr().String(), "-timeout", "10ms"), "raise -timeout")

	require.Contains(t, report(2, "get", ""), "the name is empty")
	require.Contains(t, report(2, "create", "-from", first), "give -from and -to")
	require.Contains(t, report(2, "create", "-from", "yesterday", "-to", last), "write it as")
	require.Contains(t, report(1, "create", "-from", first, "-to", "2001-01-01T00:00:00+01:00"), "the period is")
	require.Contains(t, report(1, "get", "nothing", "-o", file), `there is no report "nothing"`)
	require.Contains(t, report(1, "get", name, "-token", "another"), "use -config or -token")
	require.Contains(t, report(1, "get", name, "-o", filepath.Join(dir, "missing", "report.csv")), "cannot be written")
}
