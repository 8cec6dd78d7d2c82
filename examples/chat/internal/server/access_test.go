package server_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

const (
	operatorToken = "the token of the operators"
	withToken     = "Authorization: Bearer " + operatorToken
)

var operatorRoute = regexp.MustCompile(`^/(admin/ha/|demo/state|healthz)`)

// raw sends a request line and headers as they are, which http.Client cannot do for HTTP/1.0. Of an
// event stream it returns the first line.
func (s *running) raw(line string, headers ...string) (*http.Response, string) {
	s.t.Helper()
	addr := strings.TrimPrefix(s.url, "http://")
	conn, err := net.Dial("tcp", addr)
	require.NoError(s.t, err)
	defer conn.Close()
	headers = append(headers, "Host: "+addr, "Content-Type: application/json", "Content-Length: 2")
	_, err = fmt.Fprintf(conn, "%s\r\n%s\r\n\r\n{}", line, strings.Join(headers, "\r\n"))
	require.NoError(s.t, err)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(s.t, err)
	var body []byte
	if res.Header.Get("Content-Type") == "text/event-stream" {
		body, err = bufio.NewReader(res.Body).ReadBytes('\n')
	} else {
		body, err = io.ReadAll(res.Body)
	}
	require.NoError(s.t, err)
	return res, string(body)
}

func (s *running) expect(code int, line string, headers ...string) string {
	s.t.Helper()
	res, body := s.raw(line, headers...)
	require.Equal(s.t, code, res.StatusCode, "%s %q: %.300s", line, headers, body)
	return body
}

// press signs in as a browser does and runs an action.
func (s *running) press(card, action, arg string) {
	s.t.Helper()
	p := newPerson(s.t, s.url)
	p.visitor = true
	p.must(http.StatusOK, "POST", "/admin/ha/session", map[string]string{"token": operatorToken}, nil)
	p.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": card, "action": action, "arg": arg}, nil)
}

func TestAccessWithAnAdminToken(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.ServiceSettings.AdminToken = operatorToken
	s := start(t, cfg, server.Options{Demo: true})
	for _, route := range []string{
		"GET /admin/ha/logs.json", "GET /admin/ha/settings.json", "POST /admin/ha/bundle",
		"GET /admin/ha/status.json/logs.json", "GET /admin/ha/x.js%2Fsettings.json", "GET /admin/ha/%6cogs.json?.js",
	} {
		s.expect(http.StatusUnauthorized, route+" HTTP/1.1")
		s.expect(http.StatusOK, route+" HTTP/1.0", withToken)
	}
	for _, name := range []string{"", "status.json", "events", "history.json", "doctor.json", "jobs.json"} {
		s.expect(http.StatusOK, "GET /admin/ha/"+name+" HTTP/1.1", withToken)
		s.expect(http.StatusUnauthorized, "GET /admin/ha/"+name+" HTTP/1.1")
	}
	s.expect(http.StatusUnauthorized, "POST /admin/ha/extensions HTTP/1.1")
	s.expect(http.StatusForbidden, "POST /admin/ha/extensions HTTP/1.1", withToken, "Sec-Fetch-Site: cross-site")
	for _, path := range []string{"/metrics", "/demo/state"} {
		s.expect(http.StatusOK, "GET "+path+" HTTP/1.1", withToken)
		s.expect(http.StatusUnauthorized, "GET "+path+" HTTP/1.1")
	}

	for _, name := range []string{"", "logs.json"} {
		res, _ := s.raw("GET /admin/ha/" + name + " HTTP/1.0")
		require.Contains(t, res.Header.Get("WWW-Authenticate"), "Basic", "wget waits for this challenge")
		res, _ = s.raw("GET /admin/ha/"+name+" HTTP/1.0", "Accept-Language: en")
		require.Equal(t, []string{`Bearer realm="console"`}, res.Header.Values("WWW-Authenticate"))
	}

	s, _ = two(t, nil)
	s.awaitText("/admin/ha/status.json", `"name": "b"`)
	s.press(server.DrainCard, "drain", "")
	for _, path := range []string{"/readyz", "/api/v4/system/ping"} {
		require.NotContains(t, s.expect(http.StatusServiceUnavailable, "GET "+path+" HTTP/1.1"), "is draining")
		require.Contains(t, s.expect(http.StatusServiceUnavailable, "GET "+path+" HTTP/1.0", withToken), "is draining")
	}
}

// The database, the files and the configuration are in a directory named after the canary, and a
// failed reload quotes it as a value.
func TestAccessToStatusRevealsNoSettings(t *testing.T) {
	t.Parallel()
	const canary = "canary"
	dir := filepath.Join(t.TempDir(), canary)
	require.NoError(t, os.Mkdir(dir, 0o700))
	cfg, file := config(dir), filepath.Join(dir, "chat.json")
	cfg.ServiceSettings.AdminToken = operatorToken
	save := func() {
		text, err := json.Marshal(cfg)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, text, 0o600))
	}
	save()
	s := startFrom(t, settings.Source{Path: file}, server.Options{})
	cfg.LogSettings.ConsoleLevel = canary
	save()
	s.press("configuration", "reload", "")
	for _, path := range []string{
		"/admin/ha/status.json", "/admin/ha/x/status.json", "/admin/ha/events", "/admin/ha/doctor.json", "/healthz?verbose",
	} {
		_, body := s.raw("GET "+path+" HTTP/1.1", withToken)
		require.Contains(t, body, canary, path)
		_, body = s.raw("GET " + path + " HTTP/1.1")
		require.NotContains(t, body, canary, path)
	}
}

func TestAccessWithoutAnAdminToken(t *testing.T) {
	t.Parallel()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() { log.Close() })
	cfg := config(t.TempDir())
	cfg.ServiceSettings.AdminToken = ""
	s := start(t, cfg, server.Options{Logger: slog.New(slog.NewTextHandler(log, nil))})
	for _, path := range []string{
		"/admin/ha/", "/admin/ha/status.json", "/admin/ha/settings.json", "/admin/ha/logs.json", "/admin/ha/doctor.json",
		"/admin/ha/users", "/metrics",
	} {
		require.Contains(t, s.expect(http.StatusForbidden, "GET "+path+" HTTP/1.1"), "AdminToken is empty")
		s.expect(http.StatusForbidden, "GET "+path+" HTTP/1.1", "Authorization: Bearer ")
	}
	s.expect(http.StatusForbidden, "POST /admin/ha/action HTTP/1.1")
	s.expect(http.StatusForbidden, "POST /admin/ha/session HTTP/1.1")

	for range 3 {
		s.expect(http.StatusForbidden, "POST /api/v4/users HTTP/1.1", "Origin: http://chat.example.com:8080")
		s.expect(http.StatusNotFound, "GET /chat/ws?token=canary HTTP/1.1", "Sec-WebSocket-Key: x")
	}
	text, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	for _, once := range []string{"without an admin token", "origin=http://chat.example.com:8080", "path=/chat/ws"} {
		require.Equal(t, 1, strings.Count(string(text), once), "%s in:\n%s", once, text)
	}
	require.NotContains(t, string(text), "canary")
}
