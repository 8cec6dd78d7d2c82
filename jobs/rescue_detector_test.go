package jobs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs/internal/store"
)

func TestOwnOutageDoesNotCountAgainstOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := &liveness{env: &env{times: defaultTimes}}
		var others failureDetector
		// watch returns the second in which a silent node is found dead, or 0.
		watch := func(seconds int, writable bool) int {
			for n := 1; n <= seconds; n++ {
				if time.Sleep(time.Second); writable {
					own.renew(time.Now())
				}
				if dead, _ := others.findDead([]store.Node{{ID: "a"}}, nil, own.currentLease(), own.times, time.Now()); dead != nil {
					return n
				}
			}
			return 0
		}
		require.Zero(t, watch(3, true))
		require.Zero(t, watch(60, false), "the database is read-only")
		require.Zero(t, watch(10, true))
		time.Sleep(time.Minute) // it is unreachable, or this process is stopped
		require.Equal(t, 16, watch(60, true), "the other node gets a whole lease")
	})
}

func TestOnlyAStarvedNodeWaitsForAnUnreadResponse(t *testing.T) {
	own := lease{expires: time.Unix(13, 0)}
	for delay, want := range map[time.Duration]int64{0: 13, 2 * time.Second: 13, 4 * time.Second: 20, time.Minute: 26} {
		require.Equal(t, want, own.unreadUntil(delay, defaultTimes).Unix(), delay)
	}

	own.err = ErrUnknownOutcome
	require.Equal(t, own.expires, own.unreadUntil(time.Minute, defaultTimes), "after a failed heartbeat")
}
