package server_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/internal/testrig/timing"
)

func TestDeletionReachesAllServers(t *testing.T) {
	t.Parallel()
	a, b := two(t, nil)
	operator := operatorAt(a)
	ann, ben := signUp(t, b.url, "ann"), signUp(t, b.url, "ben")
	annAtA := ann.at(a.url)
	sockets := []*inbox{ann.connect("room:lobby"), annAtA.connect("room:lobby")}
	other := ben.connect("room:lobby")
	var direct store.Room
	ann.must(http.StatusCreated, "POST", "/api/v4/directs", login("ben", ""), &direct)
	post := map[string]string{"room": direct.ID, "id": "1", "text": "goodbye"}
	ann.must(http.StatusCreated, "POST", "/api/v4/posts", post, nil)

	ben.visitor = true
	ben.changeUser(http.StatusUnauthorized, "ann", "delete", "")
	operator.changeUser(http.StatusNotFound, "nobody", "delete", "")
	operator.changeUser(http.StatusOK, "ann", "delete", "")
	for i, p := range []*person{ann, annAtA} {
		p.must(http.StatusUnauthorized, "POST", "/api/v4/posts", post, nil)
		timing.Eventually(t, func() bool { return sockets[i].Err() != nil })
	}
	require.NoError(t, other.Err())

	operator.changeUser(http.StatusOK, "ann", "delete", "")
	for _, action := range []string{"activate", "deactivate", "reset-password", "link"} {
		operator.changeUser(http.StatusConflict, "ann", action, "battery staple")
	}
	require.Equal(t, map[string]string{"ben": "active"}, operator.states())
	b.signInWith(http.StatusUnauthorized, "ann", "correct horse")
	newPerson(t, b.url).must(http.StatusConflict, "POST", "/api/v4/users", login("ann", "battery staple"), nil)
	ben.must(http.StatusNotFound, "POST", "/api/v4/directs", login("ann", ""), nil)

	var history []store.Message
	ben.must(http.StatusOK, "GET", "/api/v4/rooms/"+direct.ID+"/messages", nil, &history)
	require.Len(t, history, 1)
	require.Equal(t, "ann", history[0].User)
}

func TestDeletionOutlastsTheDirectories(t *testing.T) {
	t.Parallel()
	hash, err := bcrypt.GenerateFromPassword([]byte("of cleo"), bcrypt.MinCost)
	require.NoError(t, err)
	cfg := config(t.TempDir())
	cfg.DirectorySettings.Path = write(t, "cleo:"+string(hash))
	cfg.DirectorySettings.SyncIntervalMinutes = 7 * 24 * 60
	cfg.LdapSettings = startDirectory(t, "ann", "ben").settings
	cfg.LdapSettings.LoginIdAttribute = "mail"
	s := start(t, cfg, server.Options{Demo: true})
	operator := newPerson(t, s.url)
	sync := func() {
		for _, schedule := range []string{"directory-sync", "ldap-sync"} {
			require.EqualValues(t, "succeeded", operator.runJob(schedule).State, schedule)
		}
	}

	sync()
	s.signInWith(http.StatusOK, "ann@example.com", "of ann")
	s.signInWith(http.StatusOK, "cleo", "of cleo")
	operator.changeUser(http.StatusOK, "ann", "delete", "")
	operator.changeUser(http.StatusOK, "cleo", "delete", "")

	sync()
	s.signInWith(http.StatusUnauthorized, "ann@example.com", "of ann")
	s.signInWith(http.StatusUnauthorized, "cleo", "of cleo")
	operator.must(http.StatusUnauthorized, "POST", "/api/v4/demo/login", login("ann", ""), nil)
	require.Equal(t, map[string]string{"ben": "active"}, operator.states())
}
