package store_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/store"
)

// The servers' clocks differ, so the times are not in the order of the numbers.
func TestFollowingPagesThroughAPeriod(t *testing.T) {
	each(t, func(t *testing.T, s *store.Store) {
		for i, at := range []int64{20, 9, 20, 30, 10, 20, 29} {
			_, _, err := s.AddMessage(t.Context(), store.Message{ID: fmt.Sprint(i), Room: "lobby", User: "ann", At: at}, nil)
			require.NoError(t, err)
		}

		var ids []string
		for last := (store.Message{At: 10}); ; {
			page, err := s.Following(t.Context(), last, time.UnixMilli(30), 2)
			require.NoError(t, err)
			if len(page) == 0 {
				break
			}
			require.LessOrEqual(t, len(page), 2)
			for _, last = range page {
				ids = append(ids, last.ID)
			}
		}
		require.Equal(t, []string{"4", "0", "2", "5", "6"}, ids)
	})
}
