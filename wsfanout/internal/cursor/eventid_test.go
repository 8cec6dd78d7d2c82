package cursor_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

func eventID(topics int, name, last string, byServer bool) (id cursor.EventID) {
	for i := range topics {
		c := cursor.Cursor{Last: last}
		for epoch := range cursor.MaxSeen {
			term := cursor.Term{N: uint64(20 - epoch), Node: fmt.Sprintf("node-%026d", (i+epoch)%5)}
			c.Seen = append(c.Seen, cursor.Position{Epoch: term, Offset: uint64(1000 - epoch)})
		}
		c.Pos = c.Seen[0]
		id.Topics = append(id.Topics, cursor.EventTopic{Name: fmt.Sprint(name, i), Cursor: c, ByServer: byServer})
	}
	return id
}

func TestEventIDIsBounded(t *testing.T) {
	uuid := strings.Repeat("u", 36)
	for name, c := range map[string]struct {
		id                   cursor.EventID
		query, last, partial bool
	}{
		"UUIDs":         {id: eventID(16, "org/"+uuid+"/doc/"+uuid, uuid, false), query: true, last: true},
		"awkward":       {id: eventID(2, "a&&b=%2F;+ \n部", "%7C|&&\x00", true), query: true, last: true},
		"long names":    {id: eventID(16, strings.Repeat("部", 84), uuid, false), last: true},
		"long IDs":      {id: eventID(16, "room", strings.Repeat("部", 85), false)},
		"server's":      {id: eventID(50, uuid+uuid, uuid, true), last: true},
		"very numerous": {id: eventID(1000, "room", uuid, true), partial: true},
	} {
		t.Run(name, func(t *testing.T) {
			text := c.id.String()
			require.LessOrEqual(t, len(text), cursor.MaxEventID)
			got, err := cursor.ParseEventID(text)
			require.NoError(t, err)
			require.Equal(t, c.partial, got.Partial)
			query, _ := url.ParseQuery(text) // as earlier releases read it
			for _, want := range c.id.Topics[:len(got.Topics)] {
				cur, ok := got.Take(want.Name)
				require.True(t, ok)
				require.Equal(t, want.Cursor.Pos, cur.Pos)
				require.Equal(t, want.Cursor.Seen[0], cur.Seen[0])
				require.Equal(t, c.last, cur.Last == want.Cursor.Last)
				require.Equal(t, c.query, query.Get(want.Name) == cur.String())
			}
			require.Equal(t, c.query, len(query) == len(c.id.Topics))
		})
	}
}

func FuzzEventID(f *testing.F) {
	f.Add(eventID(2, "room", "id", true).String())
	f.Add(eventID(20, "room", "id", false).String())
	f.Add("room=1%7C2.B%3A7%7C%7Cm")
	f.Fuzz(func(t *testing.T, text string) {
		id, err := cursor.ParseEventID(text)
		if err != nil {
			return
		}
		require.LessOrEqual(t, len(id.String()), cursor.MaxEventID)
	})
}

// A browser may have kept such an ID from an earlier release.
func TestAnyTopicOfAnIDWithoutTheSeparatorMayBeTheServers(t *testing.T) {
	for text, want := range map[string]bool{"room=1|1.a:2||": true, "room=1|1.a:2||&&": false} {
		id, err := cursor.ParseEventID(text)
		require.NoError(t, err)
		require.Equal(t, want, id.Topics[0].ByServer, text)
	}
}
