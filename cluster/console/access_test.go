package console_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/internal/stretch"
)

const token = "a token+with/odd=chäräcters%#&€"

func handler(t *testing.T, cfg console.Config) *console.Handler {
	cfg.Node, cfg.AllowActions = single(t), true
	h, err := console.New(cfg)
	require.NoError(t, err)
	stretch.Timeouts(h)
	return h
}

// localRequest makes a direct request from this machine. The headers are names and values in turn.
func localRequest(method, name, body string, headers ...string) *http.Request {
	r := httptest.NewRequest(method, "http://localhost/ha/"+name, strings.NewReader(body))
	r.RemoteAddr = "127.0.0.1:4711"
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return r
}

func send(h http.Handler, method, name, body string, headers ...string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, localRequest(method, name, body, headers...))
	return w
}

func signIn(t *testing.T, h http.Handler, headers ...string) *http.Cookie {
	w := send(h, "POST", "session", `{"token":"`+token+`"}`, headers...)
	require.Equal(t, http.StatusOK, w.Code, w.Body.String())
	require.Len(t, w.Result().Cookies(), 1)
	return w.Result().Cookies()[0]
}

func basic(password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte("any:"+password))
}

func TestTokenGuardsEveryRoute(t *testing.T) {
	h := handler(t, console.Config{Authorize: console.RequireToken(token + "\r\n")})
	for _, name := range append(console.Routes(), "") {
		for _, wrong := range []string{"", "Bearer ", "Bearer " + token[1:], token, basic(""), basic(token + "x")} {
			require.Equal(t, http.StatusUnauthorized, send(h, "GET", name, "", "Authorization", wrong).Code, name)
			if name != "" {
				w := send(h, "POST", name, `{"token":"wrong"}`, "Authorization", wrong)
				require.Equal(t, http.StatusUnauthorized, w.Code, name)
				require.Empty(t, w.Result().Cookies())
			}
		}
	}
	for _, right := range []string{"Bearer " + token, "bearer  " + token, basic(token)} {
		require.Equal(t, http.StatusOK, send(h, "GET", "status.json", "", "Authorization", right).Code, right)
	}
}

func TestEmptyTokenRefusesEveryRequest(t *testing.T) {
	for _, empty := range []string{"", " "} {
		h := handler(t, console.Config{Authorize: console.RequireToken(empty)})
		for _, given := range []string{"", "Bearer " + empty, basic(empty)} {
			require.Equal(t, http.StatusForbidden, send(h, "GET", "status.json", "", "Authorization", given).Code)
		}
		require.Equal(t, http.StatusForbidden, send(h, "POST", "session", `{"token":"`+empty+`"}`).Code)
	}
}

func TestSessionCookie(t *testing.T) {
	var log bytes.Buffer
	check := console.RequireToken(token)
	h := handler(t, console.Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Authorize: func(r *http.Request) error {
		if err := check(r); err != nil {
			return fmt.Errorf("operators only: %w", err)
		}
		return nil
	}})
	require.True(t, signIn(t, h, "Origin", "https://localhost").Secure)
	synctest.Test(t, func(t *testing.T) {
		c := signIn(t, h, "Origin", "http://localhost")
		require.True(t, c.HttpOnly && !c.Secure && c.SameSite == http.SameSiteStrictMode, c)
		require.NotContains(t, c.String()+log.String(), "odd")
		with := func(value string) *http.Request { return localRequest("GET", "", "", "Cookie", c.Name+"="+value) }
		require.NoError(t, console.RequireToken(token)(with(c.Value)), "on another node")
		require.Error(t, console.RequireToken("a new token")(with(c.Value)))
		for _, altered := range []string{"", "9" + c.Value, c.Value[:len(c.Value)-1], "99999999999."} {
			require.Error(t, check(with(altered)), altered)
		}
		time.Sleep(12*time.Hour - time.Second)
		require.NoError(t, check(with(c.Value)))
		time.Sleep(time.Second)
		require.Error(t, check(with(c.Value)))
	})
}

func TestTokenRefusesCrossOriginRequests(t *testing.T) {
	check := console.RequireToken(token)
	cookie := signIn(t, handler(t, console.Config{Authorize: check}))
	const public = "http://app.example.com:8080"
	for _, c := range []struct {
		admitted bool
		headers  []string
	}{
		{true, []string{"Origin", "http://localhost"}},
		{true, []string{"Origin", public, "Sec-Fetch-Site", "same-origin"}},
		{true, []string{"Origin", public, "X-Console-Origin", public}},
		{false, []string{"Origin", public}},
		{false, []string{"Origin", "null"}},
		{false, []string{"Origin", "http://localhost:8080"}},
		{false, []string{"Origin", public, "X-Console-Origin", public, "Sec-Fetch-Site", "same-site"}},
	} {
		for name, value := range map[string]string{"Cookie": cookie.Name + "=" + cookie.Value, "Authorization": basic(token)} {
			err := check(localRequest("POST", "action", "{}", append(c.headers, name, value)...))
			require.Equal(t, c.admitted, err == nil, "%s, %v: %v", name, c.headers, err)
		}
	}
}

func TestLocalRefusesProxies(t *testing.T) {
	for name := range strings.FieldsSeq("Via X-Forwarded-Proto X-Forwarded-Host X_Forwarded_For X-Real-IP X-Original-URI CF-Connecting-IP X-Envoy-Internal") {
		for _, value := range []string{"", "127.0.0.1"} {
			require.ErrorContains(t, console.Local(localRequest("GET", "", "", name, value)), "proxy", name)
		}
	}
	require.Error(t, console.Local(localRequest("POST", "", "", "Origin", "http://app.example.com")))
	r := localRequest("GET", "", "", "Connection", "close", "X-Realm", "a", "Origin", "http://[::1]:8080")
	require.NoError(t, console.Local(r))
	r.Proto, r.ProtoMinor = "HTTP/1.0", 0
	require.ErrorContains(t, console.Local(r), "HTTP/1.0")
}

func TestRelyingOnLocalWarnsOnce(t *testing.T) {
	for name, c := range map[string]struct {
		authorize func(*http.Request) error
		warnings  int
	}{
		"default": {nil, 1},
		"wrapped": {func(r *http.Request) error { return console.Local(r) }, 1},
		"token":   {console.RequireToken(token), 0},
	} {
		var log bytes.Buffer
		h := handler(t, console.Config{Authorize: c.authorize, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for range 2 {
			require.Equal(t, http.StatusOK, send(h, "GET", "", "", "Authorization", "Bearer "+token).Code)
		}
		require.Equal(t, c.warnings, strings.Count(log.String(), "level=WARN"), name)
	}
}

func TestHealthHidesMessagesFromUnauthorizedClients(t *testing.T) {
	cards := []console.Card{{Name: "database", Check: func(context.Context) error { return errors.New("db1 is down") }}}
	byDefault := handler(t, console.Config{Cards: cards}).Health()
	guarded := handler(t, console.Config{Cards: cards, AuthorizeHealth: console.RequireToken(token)}).Health()
	for _, name := range []string{"readyz", "healthz?verbose"} {
		for w, want := range map[*httptest.ResponseRecorder]string{
			send(byDefault, "GET", name, ""):                              "db1 is down",
			send(byDefault, "GET", name, "", "Via", "1.1 proxy"):          "failed",
			send(guarded, "GET", name, ""):                                "failed",
			send(guarded, "GET", name, "", "Authorization", basic(token)): "db1 is down",
		} {
			require.Equal(t, http.StatusServiceUnavailable, w.Code)
			require.Contains(t, w.Body.String(), "database: "+want+"\n")
		}
	}
}
