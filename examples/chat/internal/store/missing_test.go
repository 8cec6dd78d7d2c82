package store_test

import (
	"errors"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

func TestMissingIsCompleteOnlyFromAKnownStart(t *testing.T) {
	each(t, func(t *testing.T, s *store.Store) {
		ctx, then := t.Context(), time.Now().Add(-time.Hour)
		m := store.Message{ID: "m1", Room: "lobby", User: user(t, s, "ann").Name, Text: "x", At: then.UnixMilli()}
		_, _, err := s.AddMessage(ctx, m, func(*sqlx.Tx, store.Message) error { return errors.ErrUnsupported })
		require.ErrorIs(t, err, errors.ErrUnsupported)
		_, added, err := s.AddMessage(ctx, m, nil)
		require.NoError(t, err)
		require.True(t, added, "a message that could not be published was not stored")

		for _, after := range []string{"", "deleted"} {
			_, complete, err := s.Missing(ctx, "lobby", after, time.Time{}, 10)
			require.NoError(t, err)
			require.False(t, complete)
		}
		list, complete, err := s.Missing(ctx, "lobby", "", then, 10)
		require.NoError(t, err)
		require.True(t, complete)
		require.Len(t, list, 1)
	})
}
