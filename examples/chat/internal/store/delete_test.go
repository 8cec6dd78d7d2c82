package store_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

func TestDeleteUser(t *testing.T) {
	each(t, func(t *testing.T, s *store.Store) {
		ctx, expires := t.Context(), time.Now().Add(time.Hour)
		ann, anna := user(t, s, "ann"), user(t, s, "anna")
		said := say(t, s, "lobby", "ann", "1", "hello", "")
		for _, u := range []store.User{ann, anna} {
			_, err := s.AddSession(ctx, u.Name, u, expires)
			require.NoError(t, err)
			_, err = s.MarkRead(ctx, u.Name, "lobby", said.Seq)
			require.NoError(t, err)
		}

		ended, err := s.DeleteUser(ctx, ann.ID)
		require.NoError(t, err)
		require.Equal(t, []string{"ann"}, ended)
		_, err = s.Session(ctx, "ann")
		require.ErrorIs(t, err, store.ErrNotFound)
		_, err = s.Session(ctx, "anna")
		require.NoError(t, err)
		for name, read := range map[string]int64{"ann": 0, "anna": said.Seq} {
			rooms, err := s.Rooms(ctx, name)
			require.NoError(t, err)
			require.Equal(t, read, rooms[0].Read, name)
		}

		// Nothing that was in flight brings the account back.
		_, err = s.AddSession(ctx, "late", ann, expires)
		require.ErrorIs(t, err, store.ErrConflict)
		_, err = s.ChangePassword(ctx, ann, "another hash", "")
		require.ErrorIs(t, err, store.ErrConflict)
		_, err = s.SetCredential(ctx, ann.ID, "another hash")
		require.NoError(t, err)
		_, err = s.SetActive(ctx, ann.ID, true)
		require.NoError(t, err)
		_, err = s.CreateUser(ctx, "ann", "another hash")
		require.ErrorIs(t, err, store.ErrTaken)
		left, err := s.User(ctx, "ann")
		require.NoError(t, err)
		require.Equal(t, store.User{ID: ann.ID, Name: "ann", Password: "!", Deleted: true}, left)

		names, err := s.Names(ctx, "an", 10)
		require.NoError(t, err)
		require.Equal(t, []string{"anna"}, names)
		accounts, err := s.Accounts(ctx, "", 1)
		require.NoError(t, err)
		require.Equal(t, []store.User{anna}, accounts)
		found, err := s.Search(ctx, "anna", "", "hello", 10)
		require.NoError(t, err)
		require.Equal(t, []store.Message{said}, found)
	})
}
