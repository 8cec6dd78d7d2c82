package server_test

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// TestReload changes the file under a server that is being read from all the time: what is live
// holds at once, what is not is named, a file with a fault changes nothing, and no request fails.
func TestReload(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "config.json")
	edit := func(size, conns, timeout any) {
		text, err := json.Marshal(map[string]map[string]any{
			"ServiceSettings": {"ListenAddress": "127.0.0.1:0", "AdminToken": operatorToken, "ReadTimeout": timeout},
			"SqlSettings":     {"DriverName": "sqlite", "DataSource": "file:" + filepath.Join(dir, "chat.db"), "MaxOpenConns": conns},
			"FileSettings":    {"Directory": dir, "MaxFileSize": size},
		})
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, text, 0o600))
	}
	edit(1000, 10, 300)
	hangup := make(chan os.Signal, 1)
	s := startFrom(t, settings.Source{Path: path}, server.Options{Demo: true, Reload: hangup})
	ann := signUp(t, s.url, "ann")

	stop, failed := make(chan struct{}), make(chan string, 1)
	var wg sync.WaitGroup
	for range 2 {
		p := ann.at(s.url)
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				res, text, err := p.do("GET", "/api/v4/rooms/lobby/messages", nil)
				if err != nil || res.StatusCode != http.StatusOK {
					select {
					case failed <- string(text):
					default:
					}
				}
			}
		})
	}
	limit := func() int64 {
		var public struct {
			MaxFileSize int64 `json:"max_file_size"`
		}
		ann.must(http.StatusOK, "GET", "/api/v4/config", nil, &public)
		return public.MaxFileSize
	}
	reload := func() (fault string) {
		var response struct{ Results map[string]string }
		ann.must(http.StatusOK, "POST", "/admin/ha/action", map[string]string{"card": "configuration", "action": "reload"}, &response)
		require.Len(t, response.Results, 1)
		for _, fault = range response.Results {
		}
		return fault
	}
	var before, after struct{ Generation uint64 }
	ann.card("database", &before)
	require.EqualValues(t, 1000, limit())

	edit(2000, 20, 200)
	require.Empty(t, reload())
	require.EqualValues(t, 2000, limit())
	ann.card("database", &after)
	require.Greater(t, after.Generation, before.Generation, "the connections are new")
	var settings struct{ Pending []string }
	ann.card("configuration", &settings)
	require.Equal(t, []string{"ServiceSettings.ReadTimeout"}, settings.Pending)

	edit("much", 20, 200)
	require.Contains(t, reload(), `FileSettings.MaxFileSize is "much": give a whole number`)
	require.EqualValues(t, 2000, limit())

	edit(3000, 20, 200)
	hangup <- syscall.SIGHUP
	require.Eventually(t, func() bool { return limit() == 3000 }, long, poll)
	close(stop)
	wg.Wait()
	select {
	case text := <-failed:
		require.Fail(t, "a request failed", text)
	default:
	}
}

// TestAdminToken looks, and presses a button, with and without the token.
func TestAdminToken(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.ServiceSettings.AdminToken = "a token of some length"
	s := start(t, cfg, server.Options{})
	press := map[string]string{"card": "database", "action": "recycle connections"}
	send := func(method, path, authorization, from string) int {
		p := newPerson(t, s.url)
		p.visitor = true
		p.http.Transport = &withHeader{p.http.Transport, map[string]string{"Authorization": authorization, "X-Forwarded-For": from}}
		var in any
		if method == "POST" {
			in = press
		}
		res, _, err := p.do(method, path, in)
		require.NoError(t, err)
		return res.StatusCode
	}
	const bearer, basic = "Bearer a token of some length", "Basic YW55Ym9keTphIHRva2VuIG9mIHNvbWUgbGVuZ3Ro"
	for _, c := range []struct {
		method, authorization, from string
		code                        int
	}{
		{"GET", "", "", http.StatusUnauthorized},
		{"GET", "", "192.0.2.1", http.StatusUnauthorized},
		{"GET", bearer, "192.0.2.1", http.StatusOK},
		{"POST", "", "", http.StatusUnauthorized},
		{"POST", "Bearer ", "", http.StatusUnauthorized},
		{"POST", bearer + "x", "", http.StatusUnauthorized},
		{"POST", bearer, "", http.StatusOK},
		{"POST", basic, "192.0.2.1", http.StatusOK},
	} {
		path := "/admin/ha/status.json"
		if c.method == "POST" {
			path = "/admin/ha/action"
		}
		require.Equal(t, c.code, send(c.method, path, c.authorization, c.from), "%+v", c)
	}
}

// withHeader adds headers that are not empty.
type withHeader struct {
	http.RoundTripper
	header map[string]string
}

func (w *withHeader) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	for name, value := range w.header {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	return w.RoundTripper.RoundTrip(r)
}
