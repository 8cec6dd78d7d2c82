package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/wsfanout"
)

func (s *API) listRooms(w http.ResponseWriter, r *http.Request, user store.User) {
	rooms, err := s.store.Rooms(r.Context(), user.Name)
	if err != nil {
		s.Broken(w, r, err)
		return
	}
	Reply(w, http.StatusOK, rooms)
}

func (s *API) createRoom(w http.ResponseWriter, r *http.Request, user store.User) {
	var in struct {
		Name string `json:"name"`
	}
	if !readJSON(w, r, &in) {
		return
	}

	in.Name = strings.Join(strings.Fields(in.Name), " ")
	if n := utf8.RuneCountInString(in.Name); n == 0 || n > 64 || !utf8.ValidString(in.Name) || strings.ContainsRune(in.Name, 0) {
		Fail(w, http.StatusBadRequest, "a room's name has 1 to 64 characters")
		return
	}

	most := store.MaxRoomsPerUser
	if s.Demo {
		most = store.MaxRooms
	}
	room, err := s.store.CreateRoom(r.Context(), in.Name, user, most)
	switch {
	case errors.Is(err, store.ErrTaken):
		Fail(w, http.StatusConflict, "there is a room of that name")
		return
	case errors.Is(err, store.ErrFull):
		Fail(w, http.StatusForbidden, "one person makes 20 rooms at most, and there are 500 at most: use one of them")
		return
	case err != nil:
		s.Broken(w, r, err)
		return
	}

	s.notify(r.Context(), roomsTopic, room.ID, room)
	s.wrote(w, r)
	Reply(w, http.StatusCreated, room)
}

// notify publishes a change that pages would also see when they next list the rooms.
func (s *API) notify(ctx context.Context, topic, id string, what any) {
	data, err := json.Marshal(what)
	if err == nil {
		_, err = s.publish(ctx, topic, data, id)
	}
	if err != nil {
		s.Log.Warn("notifying pages failed", "topic", topic, "id", id, "error", err)
	}
}

// createDirect opens the direct room of the user and another user.
func (s *API) createDirect(w http.ResponseWriter, r *http.Request, user store.User) {
	var in credentials
	if !readJSON(w, r, &in) {
		return
	}
	if !s.mayPost(w, user) {
		return
	}
	if in.name() == user.Name {
		Fail(w, http.StatusBadRequest, "that is you: write to somebody else")
		return
	}

	other, err := s.userNamed(r.Context(), in.name())
	var room store.Room
	if err == nil && !other.Deleted {
		room, err = s.store.Direct(r.Context(), user.Name, other.Name)
	}
	switch {
	case errors.Is(err, store.ErrNotFound), other.Deleted:
		Fail(w, http.StatusNotFound, "there is nobody of that name")
		return
	case err != nil:
		s.Broken(w, r, err)
		return
	}

	for _, name := range []string{user.Name, other.Name} {
		s.notify(r.Context(), userPrefix+name, room.ID, room.For(name))
	}
	s.wrote(w, r)
	Reply(w, http.StatusCreated, room.For(user.Name))
}

// names responds with up to 20 user names that begin with ?q=.
func (s *API) names(w http.ResponseWriter, r *http.Request, _ store.User) {
	prefix := normalName(r.URL.Query().Get("q"))
	if !s.isName(prefix) {
		Reply(w, http.StatusOK, []string{})
		return
	}
	names, err := s.store.Names(r.Context(), prefix, 20)
	if err != nil {
		s.Broken(w, r, err)
		return
	}
	Reply(w, http.StatusOK, names)
}

// inRoom reports whether the user may enter the room, or responds with an error.
func (s *API) inRoom(w http.ResponseWriter, r *http.Request, user store.User, room string) bool {
	_, err := s.Access.room(r.Context(), user.Name, room)
	switch {
	case errors.Is(err, store.ErrNotFound):
		Fail(w, http.StatusNotFound, "there is no such room")
	case err != nil:
		s.Broken(w, r, err)
	}
	return err == nil
}

// markRead records how far the user has read, and notifies the user's other pages.
func (s *API) markRead(w http.ResponseWriter, r *http.Request, user store.User) {
	var in struct {
		Seq int64 `json:"seq"`
	}
	room := r.PathValue("room")
	if !readJSON(w, r, &in) || !s.inRoom(w, r, user, room) {
		return
	}
	if in.Seq < 0 {
		Fail(w, http.StatusBadRequest, "seq is that of a message")
		return
	}

	seq, err := s.store.MarkRead(r.Context(), user.Name, room, in.Seq)
	if err != nil {
		s.Broken(w, r, err)
		return
	}
	s.wrote(w, r)
	w.WriteHeader(http.StatusNoContent)

	data, err := json.Marshal(map[string]any{"type": "read", "room": room, "seq": seq})
	if err == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), s.store.Timeout(publishTimeout))
		defer cancel()
		_, err = s.Hub.Publish(ctx, userPrefix+user.Name, data, &wsfanout.PublishOptions{Ephemeral: true})
	}
	if err != nil {
		// Pages load the positions again when they connect.
		s.Log.Debug("notifying pages of a read position failed", "user", user.Name, "error", err)
	}
}

const (
	presenceTTL  = time.Second // how long presence is cached
	presentNames = 200         // how many are listed; the rest are only counted
)

type presentUser struct {
	Name string `json:"username"`
	Away bool   `json:"away,omitempty"` // none of the user's pages is in use
}

// presence lists the users who have the room open on any server.
func (s *API) presence(w http.ResponseWriter, r *http.Request, user store.User) {
	room := r.PathValue("room")
	if !s.inRoom(w, r, user, room) {
		return
	}

	here, err := s.present.Get(r.Context(), roomPrefix+room)
	var awake []string
	if err == nil {
		awake, err = s.present.Get(r.Context(), awakeTopic)
	}
	if err != nil {
		s.Broken(w, r, err)
		return
	}

	response := struct {
		Count int           `json:"count"`
		Users []presentUser `json:"users"`
	}{len(here), []presentUser{}}
	for _, name := range here[:min(len(here), presentNames)] {
		_, found := slices.BinarySearch(awake, name)
		response.Users = append(response.Users, presentUser{name, !found && len(awake) > 0})
	}
	Reply(w, http.StatusOK, response)
}
