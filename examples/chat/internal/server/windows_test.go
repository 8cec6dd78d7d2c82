package server_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

// Outside the demo a browser has one session. The previous user's window cannot use it.
func TestAPageNeverActsAsAnotherUser(t *testing.T) {
	t.Parallel()
	s := start(t, config(t.TempDir()), server.Options{})
	browser := signUp(t, s.url, "erin")
	post := map[string]string{"room": "lobby", "id": "m1", "text": "hello"}
	browser.must(http.StatusCreated, "POST", "/api/v4/posts?as=erin", post, nil)

	browser.must(http.StatusCreated, "POST", "/api/v4/users", map[string]string{"username": "frank", "password": "correct horse"}, nil)
	post["id"] = "m2"
	browser.must(http.StatusUnauthorized, "POST", "/api/v4/posts?as=erin", post, nil)
	browser.must(http.StatusUnauthorized, "GET", "/api/v4/rooms?as=erin", nil, nil)
	browser.must(http.StatusUnauthorized, "DELETE", "/api/v4/users/me/sessions?as=erin", nil, nil)
	browser.must(http.StatusNoContent, "POST", "/api/v4/users/logout?as=erin", nil, nil)

	for _, query := range []string{"?as=frank", ""} {
		var me struct{ Username string }
		browser.must(http.StatusOK, "GET", "/api/v4/users/me"+query, nil, &me)
		require.Equal(t, "frank", me.Username)
	}
}

// The link of a file names the user whose page it was copied from.
func TestAFileLinkWorksForEveryoneInItsRoom(t *testing.T) {
	t.Parallel()
	s := start(t, config(t.TempDir()), server.Options{})
	erin, frank := signUp(t, s.url, "erin"), signUp(t, s.url, "frank")
	_, key := erin.put("plan.txt", "text/plain", "the plan")
	link := "/api/v4/files/" + key + "?as=erin"
	frank.must(http.StatusNotFound, "GET", link, nil, nil)

	erin.must(http.StatusCreated, "POST", "/api/v4/posts", map[string]string{"room": "lobby", "id": "m1", "file": key}, nil)
	frank.must(http.StatusOK, "GET", link, nil, nil)
}
