package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/wsfanout"
)

// Topics: one for each room, one that tells of new rooms, one for each user's own pages, and one whose subscribers are the pages in use.
const (
	roomsTopic = "rooms"
	awakeTopic = "awake"
	roomPrefix = "room:"
	userPrefix = "user:"
)

// fillLimit is how many messages fill a gap.
const fillLimit = 1000

func (s *Server) hubConfig() wsfanout.Config {
	var origins []string
	for _, o := range s.cfg.ServiceSettings.Origins() {
		if u, err := url.Parse(o); err == nil {
			origins = append(origins, u.Host)
		}
	}
	cfg := wsfanout.Config{
		Authenticate: s.authenticate, Reauthorize: s.reauthorize, Authorize: s.authorize, OnMessage: s.onMessage, FillGap: s.fillGap,
		Origins: origins, Logger: s.log, Node: s.nodeName(), Version: Version, MaxConns: s.cfg.ServiceSettings.MaxSockets,
		MaxPresence: 5000, // with more than that in use at once nobody is shown as away
	}
	if s.cfg.ClusterSettings.Enable {
		cfg.Transport = s.node
	}
	return cfg
}

func (s *Server) authenticate(r *http.Request) (wsfanout.Identity, error) {
	session, err := s.session(r)
	if errors.Is(err, errNoSession) {
		err = http.ErrNoCookie // to stay away; other errors are to try again
	}
	return wsfanout.Identity{User: session.Name, Session: tokenOf(r)}, err
}

// reauthorize is asked after this server may have missed the end of a session.
func (s *Server) reauthorize(ctx context.Context, who wsfanout.Identity) error {
	_, err := s.sessionOf(ctx, who.Session)
	if errors.Is(err, errNoSession) {
		err = fmt.Errorf("%w: %w", wsfanout.ErrForbidden, err)
	}
	return err
}

// authorize lets everyone into every room that all are in, two into theirs, and each to what is his own.
func (s *Server) authorize(ctx context.Context, who wsfanout.Identity, topic string) error {
	if topic == roomsTopic || topic == awakeTopic || topic == userPrefix+who.User {
		return nil
	}
	id, ok := strings.CutPrefix(topic, roomPrefix)
	if !ok {
		return fmt.Errorf("%w: there is no topic %q", wsfanout.ErrForbidden, topic)
	}
	_, err := s.room(ctx, who.User, id)
	if errors.Is(err, store.ErrNotFound) {
		return fmt.Errorf("%w: there is no room %q", wsfanout.ErrForbidden, id)
	}
	return err
}

// onMessage takes what pages send over the socket: that somebody types.
func (s *Server) onMessage(ctx context.Context, c *wsfanout.Conn, topic string, data []byte) error {
	var m struct {
		Type string `json:"type"`
	}
	if json.Unmarshal(data, &m) != nil || m.Type != "typing" || !strings.HasPrefix(topic, roomPrefix) {
		return fmt.Errorf("%w: only typing is sent over the socket; messages are posted", wsfanout.ErrForbidden)
	}
	if err := s.authorize(ctx, c.Identity(), topic); err != nil {
		return err
	}
	out, err := json.Marshal(map[string]string{"type": "typing", "user": c.Identity().User})
	if err != nil {
		return err
	}
	_, err = s.hub.Publish(ctx, topic, out, &wsfanout.PublishOptions{Ephemeral: true, ExceptConns: []string{c.ID()}})
	return err
}

// fillGap fills a gap from the messages table, which reaches further back than the outbox. The
// client recognizes the messages that it has by their IDs. After an unfilled gap the page reloads.
func (s *Server) fillGap(ctx context.Context, gap wsfanout.Gap) ([]wsfanout.Message, error) {
	topic := gap.Topic
	room, ok := strings.CutPrefix(topic, roomPrefix)
	if !ok {
		return nil, nil // the page lists the rooms again
	}
	missing, complete, err := s.store.Missing(ctx, room, gap.After, gap.Since, fillLimit)
	if err != nil {
		return nil, err
	}
	messages := make([]wsfanout.Message, 0, len(missing))
	for _, m := range missing {
		data, err := json.Marshal(m)
		if err != nil {
			return nil, err
		}
		messages = append(messages, wsfanout.Message{ID: m.ID, Topic: topic, Data: data})
	}
	if !complete {
		return messages, wsfanout.ErrUnfilled
	}
	return messages, nil
}
