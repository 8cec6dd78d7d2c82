package api

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/nines-go/nines/wsfanout"
)

// There is a topic for each room and each user, one that announces new rooms, and one whose
// subscribers are the pages in use.
const (
	roomsTopic = "rooms"
	awakeTopic = "awake"
	roomPrefix = "room:"
	userPrefix = "user:"
)

// fillLimit is how many messages fill a gap.
const fillLimit = 1000

// OnMessage handles typing notifications, the only messages that pages send over the socket.
func (s *API) OnMessage(ctx context.Context, c *wsfanout.Conn, topic string, data []byte) error {
	var m struct {
		Type string `json:"type"`
	}
	if json.Unmarshal(data, &m) != nil || m.Type != "typing" || !strings.HasPrefix(topic, roomPrefix) {
		return fmt.Errorf("%w: only typing is sent over the socket; messages are posted", wsfanout.ErrForbidden)
	}
	if err := s.Access.Authorize(ctx, c.Identity(), topic); err != nil {
		return err
	}

	out, err := json.Marshal(map[string]string{"type": "typing", "user": c.Identity().User})
	if err != nil {
		return err
	}
	_, err = s.Hub.Publish(ctx, topic, out, &wsfanout.PublishOptions{Ephemeral: true, ExceptConns: []string{c.ID()}})
	return err
}
