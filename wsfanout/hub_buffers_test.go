package wsfanout_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout"
)

func TestIdleHubReleasesItsBuffers(t *testing.T) {
	inPair(t, wsfanout.Config{}, func(t *testing.T, g *group) {
		hub := g.all[0].hub
		record(t, g.all[0], "ann")
		publish(t, g.all[0], "room", "a")
		publish(t, g.all[0], "room", "b")
		synctest.Wait()
		hub.Rewind("room")
		publish(t, g.all[0], "room", "c")
		synctest.Wait()
		require.Len(t, hub.Leftovers(), 2, "prepared frames and the peer's encoder")

		g.net.Kill(g.at[1])
		time.Sleep(2 * time.Minute)
		require.Empty(t, hub.Leftovers())
	})
}
