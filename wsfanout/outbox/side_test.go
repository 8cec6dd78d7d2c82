package outbox_test

import (
	"context"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

func TestIsolatedNodeLeavesRowsToTheMajority(t *testing.T) {
	t.Parallel()
	db := sqlx.MustOpen(lab.Databases()["sqlite"](t))
	t.Cleanup(func() { db.Close() })
	network := wsfanouttest.NewNetwork()
	t.Cleanup(network.Close)
	at := []*wsfanouttest.Transport{network.Join("a"), network.Join("b"), network.Join("c")}
	a := open(t, db, outbox.Config{}, wsfanout.Config{Transport: at[0]})
	b := wsfanouttest.Start(t, wsfanout.Config{Transport: at[1], Logger: quiet})
	c := open(t, db, outbox.Config{}, wsfanout.Config{Transport: at[2]})
	wsfanouttest.Settled(t, a.Server, b, c.Server)
	c.deliver("room", "before")

	network.Cut(at[2], at[0])
	network.Cut(at[2], at[1])
	for _, n := range []*node{a, c} { // both sides have taken the topic over
		_, err := n.Hub.Publish(t.Context(), "room", nil, nil)
		require.NoError(t, err)
	}
	majority := a.listen("room")
	a.commit("room", "of a")
	c.commit("room", "of c")
	brief, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	require.Error(t, c.Flush(brief))
	require.NoError(t, a.Flush(t.Context()))
	receives(t, majority, "of a", "of c")
	require.NoError(t, c.Flush(t.Context()))

	// The majority relays nothing more, so the node must be the last one.
	survivor := c.listen("other")
	c.commit("other", "last")
	eventually(t, func() bool { return c.Flush(t.Context()) == nil })
	receives(t, survivor, "last")
}
