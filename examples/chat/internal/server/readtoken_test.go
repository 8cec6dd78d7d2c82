package server_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/internal/testrig/lab"
)

func TestSessionTokensOverPlainHTTP(t *testing.T) {
	t.Parallel()
	db := lab.Postgres(t, 1)
	cfg := config(t.TempDir())
	cfg.SqlSettings.DriverName, cfg.SqlSettings.DataSource = "postgres", db.URL(0)
	cfg.SqlSettings.DataSourceReplicas = []string{db.URL(1)}
	s := start(t, cfg, server.Options{})
	api, err := url.Parse(s.url + "/api/")
	require.NoError(t, err)
	ann := signUp(t, s.url, "ann")
	write := func(id string) (token *http.Cookie, all []*http.Cookie) {
		res, _, err := ann.do("POST", "/api/v4/posts", post("lobby", id, "hello"))
		require.NoError(t, err)
		all = res.Cookies()
		require.Len(t, all, 1)
		require.Equal(t, dbrouter.TokenCookie, all[0].Name)
		require.False(t, all[0].Secure)
		return all[0], all
	}
	found := func(cookies ...*http.Cookie) int {
		browser := ann.at(s.url)
		browser.http.Jar.SetCookies(api, cookies)
		var list []message
		browser.must(http.StatusOK, "GET", "/api/v4/rooms/lobby/messages?after=1", nil, &list)
		return len(list)
	}
	write("start") // found counts the messages after this one.
	first, firstCookies := write("a")
	res, _, err := ann.do("GET", "/api/v4/rooms/lobby/messages", nil)
	require.NoError(t, err)
	require.Empty(t, res.Cookies(), "this read asks the master, but is no write")
	db.Replayed()
	db.PauseReplay(1)
	second, _ := write("b")
	require.Eventually(t, func() bool { return found(firstCookies...) == 1 }, long, poll,
		"a replica that has the write serves the read")
	require.Equal(t, 2, found(second))
	require.Equal(t, 2, found(first, &http.Cookie{Name: "nines_fresh", Value: "1"}), "set by a server without replicas")
	require.Equal(t, 2, found(&http.Cookie{Name: dbrouter.TokenCookie, Value: "damaged"}))
}
