package api

import (
	"context"
	"net/http"
	"strconv"
	"unicode/utf8"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

const maxList = 200

// query reads a non-negative integer from the URL, or responds with an error.
func query(w http.ResponseWriter, r *http.Request, name string, fallback, highest int64) (int64, bool) {
	text := r.URL.Query().Get(name)
	if text == "" {
		return fallback, true
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		Fail(w, http.StatusBadRequest, name+" is not a whole number")
		return 0, false
	}
	return min(n, highest), true
}

const maxSeq = 1<<63 - 1

func (s *API) listMessages(w http.ResponseWriter, r *http.Request, user store.User) {
	before, ok1 := query(w, r, "before", 0, maxSeq)
	if !ok1 {
		return
	}
	after, ok2 := query(w, r, "after", 0, maxSeq)
	if !ok2 {
		return
	}
	limit, ok3 := query(w, r, "limit", 50, maxList)
	if !ok3 || !s.inRoom(w, r, user, r.PathValue("room")) {
		return
	}

	var list []store.Message
	var err error
	switch {
	case after > 0:
		list, err = s.store.Messages(r.Context(), r.PathValue("room"), 0, after, int(limit))
	case before > 0:
		list, err = s.older(r.Context(), r.PathValue("room"), before, int(limit))
	default:
		list, err = s.store.Newest(r.Context(), r.PathValue("room"), int(limit))
	}
	if err != nil {
		s.Broken(w, r, err)
		return
	}
	Reply(w, http.StatusOK, list)
}

// older returns the messages that directly precede the number before. A replica that lacks that
// message may lack those too, so the master is read instead. While the master is down, older
// returns what the replica has.
func (s *API) older(ctx context.Context, room string, before int64, limit int) ([]store.Message, error) {
	before = min(before, maxSeq-1)
	list, err := s.store.Messages(ctx, room, before+1, 0, limit+1)
	if err != nil {
		return nil, err
	}
	if last := len(list) - 1; last >= 0 && list[last].Seq == before {
		return list[:last], nil
	}

	hasMaster := func() bool { return s.DB.Stats().Sources[0].Healthy }
	if hasMaster() {
		current, err := s.store.Messages(dbrouter.UseMaster(ctx), room, before, 0, limit)
		if err == nil || hasMaster() {
			return current, err
		}
	}
	return list[max(0, len(list)-limit):], nil
}

// search searches one room, or all that the user may enter.
func (s *API) search(w http.ResponseWriter, r *http.Request, user store.User) {
	text := r.URL.Query().Get("q")
	room := r.URL.Query().Get("room")
	if text == "" || utf8.RuneCountInString(text) > 200 || !utf8.ValidString(text) {
		Fail(w, http.StatusBadRequest, "q has 1 to 200 characters")
		return
	}
	limit, ok := query(w, r, "limit", 50, maxList)
	if !ok || (room != "" && !s.inRoom(w, r, user, room)) {
		return
	}

	find := s.store.Search
	if s.Search != nil && s.Config().ElasticsearchSettings.EnableSearching {
		find = s.Search.Search
	}
	list, err := find(r.Context(), user.Name, room, text, int(limit))
	if err != nil {
		s.Broken(w, r, err)
		return
	}
	Reply(w, http.StatusOK, list)
}
