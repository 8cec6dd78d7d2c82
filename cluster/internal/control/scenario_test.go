package control

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestScenarioSurvivorOfAnUnconfirmedCrashStopsWriting(t *testing.T) {
	for _, m := range []mode{table, portless} {
		w := newWorld(1, m, 2)
		w.awaitService(3 * time.Second)
		w.nodes[0].paused = true
		survivor := w.nodes[1]
		w.run(15 * time.Second)
		written, renewed, generation := survivor.written, survivor.renewed, survivor.generation()
		w.run(30 * time.Second)
		require.NoError(t, w.err)
		require.Equal(t, written, survivor.written)
		require.Equal(t, renewed, survivor.renewed)
		require.True(t, survivor.usesCache())
		require.Equal(t, generation, survivor.generation())
	}
}

// Random faults seldom last long enough to reach this case.
func TestScenarioDormantNodeRegainsTheDatabaseBeforeItsLinks(t *testing.T) {
	for seed := range uint64(48) {
		w := newWorld(seed, table, 2)
		away, other := w.nodes[seed%2], w.nodes[1-seed%2]
		w.awaitService(3 * time.Second)
		away.side, away.offline = 1, true
		w.run(20 * time.Second)
		away.offline, other.offline = false, seed%8 < 2
		other.delay = time.Duration(seed/8) * 150 * time.Millisecond
		w.run(10 * time.Second)
		require.NoError(t, w.err)
		require.Empty(t, w.excused)
		require.NotEqual(t, away.usesCache(), other.usesCache(), "seed %d", seed)
	}
}

func TestScenarioSuccessorWithoutAPortWaitsBriefly(t *testing.T) {
	w := newWorld(1, portless, 1)
	w.awaitService(3 * time.Second)
	w.nodes[0].crashed = true
	w.start()
	w.awaitService(3100 * time.Millisecond)
	require.NoError(t, w.err)
}

func TestScenarioStartWithoutTheDatabaseNeedsAPeerOrItsOwnRow(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(seed, table, 1)
		w.awaitService(3 * time.Second)
		b, c := w.start(), w.start()
		b.offline, c.offline = true, true
		w.run(2 * time.Second)
		for w.heal(); !b.rows.listsSelf && b.members.Len() == 1; w.run(time.Millisecond) {
			require.NoError(t, w.err) // After a failure, w.run does not advance the simulated clock.
			require.False(t, b.usesCache(), "a report from another newcomer says nothing about the older nodes")
		}
		require.NoError(t, w.err)
	}
}

func TestScenarioStartBehindAFirewallThatRejects(t *testing.T) {
	w := newWorld(1, table, 2)
	w.awaitService(3 * time.Second)
	w.run(5 * time.Second)
	w.firewall, w.start().side = rejects, 1
	w.run(12 * time.Second)
	require.NoError(t, w.err)
	require.Empty(t, w.excused)
	require.True(t, w.nodes[2].verdict.Yielding)
}

// In this seed, a minority is paused while its partition ends, and then regains one of two links.
func TestScenarioPauseDoesNotCountAsTimeInAMajority(t *testing.T) {
	require.NoError(t, simulate(6071, false).err)
}

func TestScenarioSlowExchangesAreNoAbsence(t *testing.T) {
	for _, delay := range []time.Duration{2500 * time.Millisecond, 4900 * time.Millisecond} {
		w := newWorld(1, table, 2)
		w.awaitService(3 * time.Second)
		survivor, began := w.nodes[0], w.now
		survivor.delay, w.nodes[1].paused = delay, true
		w.run(3 * delay)
		for range 300 {
			w.run(time.Millisecond)
			done, err := survivor.Exclusive(began)
			require.NoError(t, err)
			require.True(t, done, "at %v, after %v", delay, w.now.Sub(began))
		}
		require.NoError(t, w.err)
	}
}

// The absence ends around the time at which the other node stops writing, or its row expires.
func TestScenarioReturnAtTheStartOfDormancy(t *testing.T) {
	for seed := range uint64(240) {
		w := newWorld(seed, table, 2)
		away, other := w.nodes[seed%2], w.nodes[1-seed%2]
		w.awaitService(3 * time.Second)
		away.side = 1
		w.run(time.Duration(w.rand.IntN(2)) * 5 * time.Second)
		away.offline, other.delay = true, time.Duration(w.rand.IntN(8))*100*time.Millisecond
		w.run(dormantAfter + time.Duration(w.rand.IntN(12000)-3000)*time.Millisecond)
		away.offline, other.offline = false, w.rand.IntN(2) == 0
		w.run(4 * time.Second)
		require.NoError(t, w.err)
		require.Empty(t, w.excused)
	}
}

// Both nodes can use the table, and neither has failed the other yet.
func TestScenarioOnlyTheOlderSideWinsATie(t *testing.T) {
	w := newWorld(1, table, 2)
	w.awaitService(3 * time.Second)
	older, younger := w.nodes[0], w.nodes[1]
	w.firewall, younger.side = dropsTCP, 1
	w.run(lan.Query + 200*time.Millisecond)
	for range 50 {
		w.run(time.Millisecond)
		require.True(t, older.usesCache())
		require.False(t, younger.usesCache())
	}
	require.NoError(t, w.err)
}

// The links keep working, so only the lease can end the authority.
func TestScenarioLeaseEndsBeforeItsRowExpires(t *testing.T) {
	for m, validity := range map[mode]time.Duration{table: 6 * time.Second, portless: 3 * time.Second} {
		w := newWorld(1, m, 2)
		w.awaitService(3 * time.Second)
		survivor := w.nodes[0]
		w.nodes[1].paused = true
		w.run(3 * time.Second)
		require.True(t, survivor.usesCache())
		survivor.delay = time.Minute
		w.run(survivor.written.Add(validity).Sub(w.now))
		require.NoError(t, w.err)
		require.False(t, survivor.usesCache())
	}
}

func TestScenarioNewcomerServesWhileALoneNodeLacksTheDatabase(t *testing.T) {
	w := newWorld(1, portless, 1)
	w.awaitService(3 * time.Second)
	w.nodes[0].offline = true
	newcomer := w.start()
	w.run(6 * time.Second)
	require.NoError(t, w.err)
	require.True(t, newcomer.usesCache())
	require.False(t, w.nodes[0].usesCache())
}

// awaitExclusive calls Exclusive until it is done, and returns how long that has taken.
func (w *world) awaitExclusive(n *node) (took time.Duration, err error) {
	began := w.now
	for w.err == nil && w.now.Sub(began) < time.Minute {
		if done, err := n.Exclusive(began); done {
			return w.now.Sub(began), err
		}
		w.run(time.Millisecond)
	}
	return w.now.Sub(began), errors.Join(errors.New("the call has not ended"), w.err)
}

// startBesideASurvivor starts a node that can reach no other. The table has a current report, because
// its writer has just lost its peer.
func (w *world) startBesideASurvivor(survivorCrashes bool) *node {
	w.awaitService(3 * time.Second)
	w.nodes[0].paused = true
	w.run(4 * time.Second)

	n := w.start()
	if survivorCrashes {
		w.nodes[0].crashed = true
		w.nodes[1].crashed = true
	} else {
		n.side = 1
	}
	for !n.started && w.err == nil {
		w.run(time.Millisecond)
	}
	return n
}

func TestScenarioStartWaitsForTheReportOfAKilledPredecessor(t *testing.T) {
	for _, m := range []mode{table, portless} {
		w := newWorld(1, m, 2)
		took, err := w.awaitExclusive(w.startBesideASurvivor(true))
		require.NoError(t, err)
		if m == portless {
			require.LessOrEqual(t, took, rowValidity(true))
		}
	}
}

func TestScenarioStartBesideANodeThatRunsIsRefused(t *testing.T) {
	for _, m := range []mode{table, portless} {
		w := newWorld(1, m, 2)
		took, err := w.awaitExclusive(w.startBesideASurvivor(false))
		require.ErrorIs(t, err, errYielding)
		require.LessOrEqual(t, took, 2*ExchangeInterval)
	}
}
