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
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	for name, c := range map[string]struct {
		inFlight time.Time
		delay    time.Duration
		want     time.Time
	}{
		"not starved":      {at(12), 400 * time.Millisecond, time.Time{}},
		"nothing was sent": {time.Time{}, 5 * time.Second, time.Time{}},
		"sent too late":    {at(15), 5 * time.Second, time.Time{}},
		"starved":          {at(7), 3 * time.Second, at(16)},
		"at most a lease":  {at(7), time.Minute, at(20)},
	} {
		own := lease{expires: at(13), inFlight: c.inFlight}
		require.Equal(t, c.want, own.unreadUntil(c.delay, defaultTimes), name)
	}
}
