package sqllink

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// sender drives the schedule of an Endpoint by hand. Its stream is past the handshake.
type sender struct {
	*exchanger
	t      *testing.T
	stream *stream
}

// newSender returns a sender that has just polled, and has just received a push.
func newSender(t *testing.T) *sender {
	e, stream := listeningEnd()
	e.started = time.Now().Add(-hurryWindow)
	e.bufferSize = 4 << 10
	e.budget.rate = 1 << 20
	stream.writes = handshakeWrites

	s := &sender{exchanger: &exchanger{e: e, polled: time.Now()}, t: t, stream: stream}
	s.receive(flagPushes, 0)
	return s
}

func (s *sender) receive(flags byte, size int) {
	s.e.handleNotification(encodePush(dataRow(s.stream.c.read+1, flags, string(make([]byte, size)))))
}

func (s *sender) write() error {
	_, err := s.stream.Write([]byte("small"))
	return err
}

// insert waits until the next insert is due and late has passed, and makes it. It returns the wait
// that the schedule has asked for.
func (s *sender) insert(late time.Duration) time.Duration {
	insertAt, _ := s.schedule(time.Now())
	wait := max(time.Until(insertAt), 0)
	time.Sleep(wait + late)

	s.collect(time.Now())
	require.Len(s.t, s.batch, 1)
	return wait
}

// sendPayloads sends n payloads, one in each insert, and returns their waits in milliseconds.
func (s *sender) sendPayloads(n int, late time.Duration) (waits []float64) {
	for range n {
		require.NoError(s.t, s.e.Hurry(s.write))
		waits = append(waits, float64(s.insert(late))/float64(time.Millisecond))
	}
	return waits
}

// withoutPushes has the ways in which a sender can lack pushes.
var withoutPushes = map[string]func(*sender){
	"it does not listen":     func(s *sender) { s.e.setListening(false) },
	"its peer does not push": func(s *sender) { s.receive(0, 0) },
	"notifications are lost": func(*sender) { time.Sleep(pushTimeout) },
}

func TestEachUnusedIntervalAllowsAnInsertWithoutAPause(t *testing.T) {
	for pause, want := range map[time.Duration][]float64{
		0:                  {3, 3, 3, 3, 3},
		2*busyInterval - 1: {0, 3, 3, 3, 3},
		2 * busyInterval:   {0, 0, 3, 3, 3},
		3 * busyInterval:   {0, 0, 0, 3, 3},
		30 * busyInterval:  {0, 0, 0, 3, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSender(t)
			require.Equal(t, []float64{0, 0, 0, 3}, s.sendPayloads(4, 0))

			time.Sleep(pause)
			require.Equal(t, want, s.sendPayloads(5, 0), "after %v", pause)
		})
	}
}

func TestBusyProcessDoesNotMakeUpForLateTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t)
		s.sendPayloads(maxBurst, 0)
		require.Equal(t, []float64{3, 3, 3, 3, 3}, s.sendPayloads(5, time.Millisecond))
	})
}

func TestInsertsOfHeartbeatsDelayAPayloadByOneIntervalAtMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t)
		for range 2 * maxBurst {
			require.NoError(t, s.write())
			s.collect(time.Now())
		}
		require.Equal(t, []float64{3}, s.sendPayloads(1, 0))
	})
}

func TestEveryInsertIsFollowedByAPauseWithoutPushes(t *testing.T) {
	for name, lose := range withoutPushes {
		synctest.Test(t, func(t *testing.T) {
			s := newSender(t)
			lose(s)
			require.Equal(t, []float64{0, 3, 3, 3}, s.sendPayloads(4, 0), name)
		})
	}
}

func TestSmallWriteAfterAPayloadWaitsForTheNextPayloadOrHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t)
		s.sendPayloads(1, 0)
		require.NoError(t, s.write())
		require.Equal(t, heartbeatInterval, s.insert(0))

		s.receive(flagPushes, 0)
		require.NoError(t, s.write())
		require.Equal(t, []float64{0}, s.sendPayloads(1, 0))
		require.Zero(t, s.stream.out.Len(), "the payload's row has carried both writes")
	})
}

func TestSmallWriteAfterAPayloadIsUrgentIfThePeerMayWait(t *testing.T) {
	check := func(name string, prepare func(*sender)) {
		synctest.Test(t, func(t *testing.T) {
			s := newSender(t)
			prepare(s)
			s.sendPayloads(1, 0)

			time.Sleep(hurryWindow - time.Nanosecond)
			require.NoError(t, s.write())
			require.Zero(t, s.insert(0), name)

			time.Sleep(time.Nanosecond)
			require.NoError(t, s.write())
			require.False(t, s.stream.c.urgent, name)
		})
	}
	for name, lose := range withoutPushes {
		check(name, lose)
	}
	check("a large row has arrived", func(s *sender) { s.receive(flagPushes, bulkBytes) })
}

func TestWritesAreUrgentUntilTheLastHurryHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t)
		require.NoError(t, s.e.Hurry(func() error {
			require.ErrorIs(t, s.e.Hurry(func() error { return io.EOF }), io.EOF)
			return s.write()
		}))
		require.True(t, s.stream.c.urgent)

		s.insert(0)
		require.NoError(t, s.write())
		require.False(t, s.stream.c.urgent)
	})
}

// A write can wait for the byte budget for seconds, while other links send their heartbeats.
func TestBlockedHurryMakesWritesUrgentOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t)
		require.NoError(t, s.e.Hurry(func() error {
			time.Sleep(hurryWindow)
			return s.write()
		}))
		require.False(t, s.stream.c.urgent)
	})
}
