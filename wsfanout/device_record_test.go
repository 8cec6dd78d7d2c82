package wsfanout

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

// After a failover, the client that is behind may be the one that was saved last.
func TestDeviceResumesFromTheEarlierEpoch(t *testing.T) {
	at := func(epoch, offset uint64) cursor.Position {
		return cursor.Position{Epoch: cursor.Term{N: epoch, Node: "a"}, Offset: offset}
	}
	start := time.Unix(1000, 0)
	t.Run("while it catches up", func(t *testing.T) {
		behind := cursor.Cursor{Pos: at(1, 3), Seen: []cursor.Position{at(1, 3)}}
		ahead := cursor.Cursor{Pos: at(2, 9), Seen: []cursor.Position{at(2, 9), at(1, 5)}}
		var r deviceRecord
		r.advance("ahead", ahead.String(), start)
		r.advance("behind", behind.String(), start.Add(time.Second))
		require.Equal(t, behind.Pos, r.resumeFrom(start).Pos)
	})
	t.Run("after a connection that received nothing", func(t *testing.T) {
		behind := cursor.Cursor{Pos: at(1, 0)}
		ahead := cursor.Cursor{Pos: at(2, 9), Seen: []cursor.Position{at(2, 9)}}
		var r deviceRecord
		r.claim("first", behind.String(), nil, start)
		r.advance("ahead", ahead.String(), start.Add(time.Second))
		r.claim("second", behind.String(), map[string]bool{"first": true}, start.Add(2*time.Second))
		require.Equal(t, behind.Pos, r.resumeFrom(start).Pos)
	})
}
