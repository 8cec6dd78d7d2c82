package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBusyClientDoesNotCrowdOutOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a admission
		enter := func(client string) bool { return a.enter(client, 2, time.Second) }
		require.True(t, enter("busy"))
		require.True(t, enter("busy"))

		admitted := make(chan bool)
		for _, client := range []string{"first", "second"} {
			go func() { admitted <- enter(client) }()
			synctest.Wait()
		}
		began := time.Now()
		require.False(t, enter("third"), "the queue is full")
		a.leave("busy", 2)
		require.True(t, <-admitted)
		require.False(t, enter("busy"))
		require.Zero(t, time.Since(began), "none of these waits")
		require.False(t, <-admitted, "the second client waits in vain")
		require.Equal(t, 2, a.count())

		a.leave("busy", 2)
		a.leave("first", 2)
		require.Zero(t, a.count())
		require.Empty(t, a.clients)
	})
}

func TestBusyClientGetsFewPlacesWhileItCrowdsOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 16
		var a admission
		// places returns how many requests of a client are admitted at once, after during has run.
		places := func(client string, during func()) (n int) {
			for a.enter(client, limit, time.Second) {
				n++
			}
			during()
			for range n {
				a.leave(client, limit)
			}
			return n
		}
		require.Equal(t, limit, places("busy", func() {}))
		require.Equal(t, limit, places("busy", func() { require.False(t, a.enter("other", limit, time.Second)) }))
		require.Equal(t, 2, places("busy", func() {
			require.Equal(t, limit-2, places("other", func() {}), "a browser makes several requests at once")
		}))
		time.Sleep(10 * time.Second)
		require.Equal(t, limit, places("busy", func() {}))
	})
}
