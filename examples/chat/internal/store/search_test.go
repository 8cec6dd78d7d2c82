package store_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// TestSearchInFiles: a file's words lead to its message once it is in the index, for those who may
// be in the room, until the message is deleted.
func TestSearchInFiles(t *testing.T) {
	each(t, func(t *testing.T, s *store.Store) {
		ctx := t.Context()
		with, err := s.Direct(ctx, "ann", "ben")
		require.NoError(t, err)
		for _, name := range []string{"a", "b", "c"} {
			require.NoError(t, s.AddFile(ctx, name, "ann"))
		}
		say(t, s, "lobby", "ann", "m1", "the plan", "a")
		say(t, s, with.ID, "ann", "m2", "", "b")
		find := func(user, text string, want ...string) {
			t.Helper()
			list, err := s.Search(ctx, user, "", text, 10)
			require.NoError(t, err)
			ids := []string{}
			for _, m := range list {
				ids = append(ids, m.ID)
			}
			require.ElementsMatch(t, want, ids, text)
		}
		list, all, err := s.Unindexed(ctx, "", 1)
		require.NoError(t, err)
		require.Equal(t, 2, all, "one has no message")
		require.Len(t, list, 1)
		require.Equal(t, "a", list[0].Name)
		rest, _, err := s.Unindexed(ctx, "a", 10)
		require.NoError(t, err)
		require.Len(t, rest, 1)
		for range 2 { // again does nothing
			require.NoError(t, s.Index(ctx, list[0], "Budget of the harbour, harbour dues"))
			require.NoError(t, s.Index(ctx, rest[0], "harbour lights"))
		}
		find("ann", "harb", "m1", "m2")
		find("eve", "harbour", "m1")
		find("eve", "harbour budget", "m1")
		find("eve", "plan", "m1")
		find("eve", "harbour lights")
		for text, want := range map[string]int{"plan": 0, "harb": 2} { // An engine has the texts of messages.
			found, err := s.SearchAfter(ctx, list[0].Seq, "ann", "", text, 10)
			require.NoError(t, err)
			require.Len(t, found, want, text)
		}
		for user, want := range map[string]int{"ben": 2, "eve": 1} {
			visible, err := s.Visible(ctx, user, []string{"m1", "m2", "none"})
			require.NoError(t, err)
			require.Len(t, visible, want, user)
		}
		_, all, err = s.Unindexed(ctx, "", 10)
		require.NoError(t, err)
		require.Zero(t, all)

		n, err := s.DeleteBefore(ctx, time.Now().Add(time.Hour), 1<<62, 10)
		require.NoError(t, err)
		require.EqualValues(t, 2, n)
		find("ann", "harbour")
		require.NoError(t, s.Index(ctx, list[0], "too late"))
		find("ann", "late")
	})
}

func TestAFileIsFoundByItsNameBeforeItIsIndexed(t *testing.T) {
	each(t, func(t *testing.T, s *store.Store) {
		const key = "uploads/2026-03/0a1b2c3d-aaaa-bbbb-cccc-000000000000/Harbour_plan-v2.PDF"
		require.NoError(t, s.AddFile(t.Context(), key, "ann"))
		with, err := s.Direct(t.Context(), "ann", "ben")
		require.NoError(t, err)
		m := say(t, s, with.ID, "ann", "m1", "", key)

		for text, want := range map[string]int{
			"harb": 1, "PLAN pdf": 1, "Harbour_plan-v2.PDF": 1,
			"arbour": 0, "plan x": 0, "plan é": 0, "uploads": 0, "2026": 0, "03": 0, "aaaa": 0,
		} {
			for _, after := range []int64{0, m.Seq} {
				list, err := s.SearchAfter(t.Context(), after, "ben", "", text, 10)
				require.NoError(t, err)
				require.Len(t, list, want, text)
			}
		}

		list, err := s.Search(t.Context(), "eve", "", "harb", 10)
		require.NoError(t, err)
		require.Empty(t, list)
	})
}
