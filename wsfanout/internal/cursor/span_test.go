package cursor_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

func FuzzEpochAt(f *testing.F) {
	f.Add("a", uint64(7), uint64(7))
	f.Add("host:80:1", uint64(7), uint64(8))
	f.Add(":0:", uint64(0), uint64(0))
	f.Fuzz(func(t *testing.T, text string, last, offset uint64) {
		old, next := cursor.Term{N: 1, Node: text}, cursor.Term{N: 2, Node: text}
		want := old
		if offset > last {
			want = next
		}
		require.Equal(t, want.String(), cursor.EpochAt(cursor.Span(cursor.Position{Epoch: old, Offset: last}, next), offset))
		require.Equal(t, old.String(), cursor.EpochAt(old.String(), offset))
		require.Equal(t, text == "", cursor.EpochAt(text, offset) == "", "an empty epoch has a meaning of its own")
	})
}
