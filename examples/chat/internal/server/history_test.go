package server_test

import (
	"database/sql"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/internal/testrig/lab"
)

// A client puts an older page directly above the message that it has named, so the page must reach
// that message even if the replica does not.
func TestOlderPagesHaveNoHoleDespiteLag(t *testing.T) {
	t.Parallel()
	db := lab.Postgres(t, 1)
	cfg := config(t.TempDir())
	c := &cfg.SqlSettings
	c.DriverName, c.DataSource, c.DataSourceReplicas = "postgres", db.URL(0), []string{db.URL(1)}
	url := start(t, cfg, server.Options{}).url
	ann := signUp(t, url, "ann").at(url) // She has no token of a write.

	master, err := sql.Open("postgres", db.URL(0))
	require.NoError(t, err)
	defer master.Close()
	store := func(first, last int) {
		_, err := master.ExecContext(t.Context(), `
			INSERT INTO chat_messages (id, room, user_name, client, number, text, file, created_at)
			SELECT 'm'||n, 'lobby', 'ben', 'c', n, 'text', '', n FROM generate_series($1::int, $2::int) n`, first, last)
		require.NoError(t, err)
	}
	older := func(before int64, limit int) []int64 {
		var list []message
		path := fmt.Sprintf("/api/v4/rooms/lobby/messages?before=%d&limit=%d", before, limit)
		ann.must(http.StatusOK, "GET", path, nil, &list)
		numbers := []int64{}
		for _, m := range list {
			numbers = append(numbers, m.Seq)
		}
		return numbers
	}

	store(1, 4)
	db.Replayed()
	require.Equal(t, []int64{2, 3}, older(4, 2))
	db.PauseReplay(1)
	store(5, 8)
	require.Equal(t, []int64{6, 7}, older(8, 2))
	require.Equal(t, []int64{1, 2, 3, 4, 5}, older(6, 200))
	require.Equal(t, []int64{7, 8}, older(1<<63-1, 2))
	require.Empty(t, older(8, 0))
	require.Empty(t, older(1, 2))

	// Once the server knows that the master is down, reading continues with what the replica has.
	db.Kill(0)
	defer db.Start(0) // The server would wait for it when it stops.
	require.Eventually(t, func() bool {
		res, _, err := ann.do("GET", "/api/v4/rooms/lobby/messages?before=8", nil)
		return err == nil && res.StatusCode == http.StatusOK
	}, long, poll)
	require.Equal(t, []int64{2, 3}, older(4, 2))
	require.Equal(t, []int64{3, 4}, older(8, 2))
}
