package drills

import (
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/tests/system/drills/laws"
	"github.com/nines-go/nines/internal/tests/system/drills/matrix"
)

// A knownViolation recurs, and has no cure yet. Its cell is red in the picture, but the run of the
// drills does not fail.
type knownViolation struct {
	cells string // a pattern for the whole name of a cell
	law   string // never Safe
	text  string // a pattern for the whole text of the violation
	most  int    // how often one run may have it
}

// knownViolations lists each such violation, with its guarantee and its cause. "Failing cells" in
// docs/internals/reliability.md sends its readers here.
var knownViolations = []knownViolation{
	// H1: After the outage, the new leader waits 3 s for the old lease before it serves requests.
	// Its check passes meanwhile, because the leader is known.
	{
		cells: `pgbouncer/full-pooler`, law: laws.Honest, most: 2,
		text: `proxy on web\d made no progress for 1[5-9]\.\d s, but the check "leader" passed`,
	},

	// G1: The pooler still counts the clients of statements that have timed out, and the routers
	// add probes throughout the pause, which lasts 20 s. See
	// docs/reference/poolers.md#a-paused-pooler.
	{
		cells: `two-pgbouncers/paused-pooler`, law: laws.Guest, most: 1,
		text: `the pooler had (6[7-9]|7[0-3]) clients, and the pools allow 66`,
	},

	// H3: One node's check still gets a connection that a request returns, so its peer seems to be
	// the only one whose pool is full. That peer is unready for up to four probes.
	{
		cells: `(pgx|pq)/full-pool(\+killed-sessions)?`, law: laws.Honest, most: 1,
		text: `web\d was unready without a fault of its own, in [2-4] probes: 503 Service Unavailable: ` +
			`database pool: nines: database: the connection pool is full: context deadline exceeded`,
	},

	// H3: Commits that wait for the standby keep their connections. The node whose pool fills first
	// is unready for up to four probes, and its peer serves.
	{
		cells: `pq/missing-standby`, law: laws.Honest, most: 1,
		text: `web\d was unready without a fault of its own, in [2-4] probes: 503 Service Unavailable: ` +
			`database pool: nines: database: the connection pool is full: context deadline exceeded`,
	},

	// B1: A web node starts its due job only after the peak, which the drill ends after 80 s. The
	// runner visits its queues in turn, with several statements, and starts again if one times out.
	// Each statement can wait about 30 s behind the runner's other work, which shares two
	// connections. A full shared pool adds to that. With two pools, a start usually takes about 30
	// s, but can take over 70 s. Claiming jobs first would delay schedules and results. A runner
	// that stays stuck breaks Guest too.
	{
		cells: `tcp/busy-logins`, law: laws.Back, most: 1,
		text: `web\d started no job during the peak`,
	},

	// H3: The peak fills the shared pools of both web nodes. database/sql gives each free
	// connection to a random waiter, so one node's check can time out while that of its peer
	// passes. That node is unready for up to 14 probes, and its peer serves. The peer can meet the
	// same later in the peak. Ignoring the timeout would keep a busy node in rotation when its pool
	// is really stuck.
	{
		cells: `tcp/busy-logins`, law: laws.Honest, most: 2,
		text: `web\d was unready without a fault of its own, in ([2-9]|1[0-4]) probes: 503 Service Unavailable: database pool: ` +
			`(the check has not returned within 2s|` +
			`nines: database: (the connection pool is full|the database has not responded in time): context deadline exceeded)`,
	},

	// H3: Goroutines wait over 6 s for a processor, so the pool's check cannot connect within the
	// driver's timeout, which does not grow with that wait. That node is unready until its next
	// check, and its peer serves. Ignoring the error would keep a busy node in rotation when it has
	// really lost the database.
	{
		cells: `tcp/waking-jobs`, law: laws.Honest, most: 1,
		text: `web\d was unready without a fault of its own, in 2 probes: 503 Service Unavailable: ` +
			`database pool: nines: database: failed to connect to .*: dial error: timeout: context deadline exceeded`,
	},

	// B1: This setup has a router and no background pool. A node loses the connection of its links
	// in the stall. They and its discovery then wait among the requests, so messages and forwarded
	// requests stall too. The cache loads every entry until the pool has room again.
	{
		cells: `router-replica/full-pool\+stall-4s`, law: laws.Back, most: 1,
		text: `hit on \w+ did not work for 1[56]\.\d s: no call returned, or all were refused`,
	},

	// B1 or G3: An elector can lose its connection in the same way. Its node's requests to the
	// leader then time out, and there may be no leader for as long as the pool is full, which is
	// about 20 s here.
	{
		cells: `router-replica/full-pool\+stall-4s`, law: laws.Back, most: 1,
		text: `leader on any node did not work for (1[5-9]|2[01])\.\d s: no call returned, or all were refused`,
	},
	{
		cells: `router-replica/full-pool\+stall-4s`, law: laws.Back, most: 2,
		text: `proxy on web\d did not work for (1[5-9]|2[01])\.\d s: Post "[^"]+": context deadline exceeded`,
	},
	{
		cells: `router-replica/full-pool\+stall-4s`, law: laws.Guest, most: 1,
		text: `proxy on web\d failed, although the event spared it: Post "[^"]+": context deadline exceeded`,
	},

	// G1: After the stall, the search for a master gets a response on a new connection before it
	// gets one from the old pool, so a router replaces its pool. The old pool keeps the sessions of
	// its blocked calls, so the server has up to 12 more than the pools allow until those calls
	// end. Waiting for the old connections would delay the recovery if they are dead.
	{
		cells: `router-pq/full-pool\+stall-4s`, law: laws.Guest, most: 1,
		text: `the server had 7\d sessions, and the pools allow 69`,
	},
	{
		cells: `router-replica/full-pool\+stall-4s`, law: laws.Guest, most: 1,
		text: `the server had (5[5-9]|6[0-6]) sessions, and the pools allow 54`,
	},

	// B1: lib/pq keeps the connections of calls that have timed out, so the pooler keeps all of its
	// own to the lost master, and serves no client after RELOAD. The drill then restarts the
	// pooler, and the nodes must recover. See docs/reference/poolers.md#failovers-behind-a-pooler.
	{
		cells: `pooled-pq/lost-master`, law: laws.Back, most: 1,
		text: `the nodes needed a restart of the pooler, which had no connection for any client`,
	},

	// B5: A connection to the old master was in use when the repair began, and the pool has grown
	// since, so it can lie below newer ones until the last sweep. It is closed after about 12 s
	// instead of 5 s, and fails a write before that. Faster searches would make pools grow.
	{
		cells: `(pgx|pq|mysql|one-pool-(pgx|mysql))/demotion`, law: laws.Back, most: 2,
		text: `1 of \d+ calls of \w+ failed from 5 s after the name's move, the last on \w+: ` +
			`.*(read-only|read-write mode during recovery).*`,
	},

	// G3: The program's long reads pass a connection to the old master from one to the next. The
	// repair can miss those moments, and stops waiting for one after 4 s. When the reads leave that
	// connection, one write fails on it, which can be over 15 s after the name's move. Waiting for
	// longer would delay the program's calls.
	{
		cells: `mysql/demotion`, law: laws.Guest, most: 1,
		text: `(queries|commit|enqueue|values|files) on web\d failed, although the event spared it: .*` +
			`The MySQL server is running with the --read-only option so it cannot execute this statement`,
	},

	// H1: A node that leaves the outbox's polls to an older one tries itself after 10 s, and so
	// warns only after 20 s. The older node warns after 10 s, and each node's check of its pool
	// fails at once.
	{
		cells: `one-pool-(pgx|mysql)/full-pool`, law: laws.Honest, most: 1,
		text: `outbox on web\d made no progress for 2[0-4]\.\d s, but the check "outbox and sockets" passed`,
	},

	// H1: A node's puts and gets fail for about 18 s, and the store's checks pass. Any statement of
	// the store that succeeds restarts their 10 s, as an append or an upload has done in some runs.
	// Whether that explains all of them is unknown.
	{
		cells: `router-pq/full-pool\+killed-sessions`, law: laws.Honest, most: 1,
		text: `files on web\d made no progress for 1[78]\.\d s, but the check "storage and files" passed`,
	},

	// Q1: A statement crosses the server's notice before or after the event, since the timeout is
	// always in force. Its part logs the driver's error.
	{
		cells: `(one-pool-)?mysql/idle-timeout`, law: laws.Quiet, most: 1,
		text: `\w+ logged ".*" (without a fault|in a clean stop): WARN .*Error 4031 \(HY000\): The client was disconnected by the server because of inactivity\..*`,
	},

	// G2: pgx reads from a silent connection for 15 s before it closes it, and the program's pgxpool
	// counts it as acquired meanwhile. The drills attribute it to the library. Those at the stop are
	// probably the program's own calls without a deadline, and the others idle connections that have
	// failed the pool's ping. Only a hook of that pool could see either.
	{
		cells: `(hapgx|pgxpool)/(silence|lost-host)`, law: laws.Guest, most: 1,
		text: `the library has kept [23] connections on web\d after its stop`,
	},
	{
		cells: `hapgx/silence`, law: laws.Guest, most: 2,
		text: `the library held [2-4] connections of the application's pool on \w+, and its share is 1`,
	},

	// G2: A connection goes silent during a commit or a rollback, which MySQL's driver cannot
	// interrupt. The work continues on another connection, but this one keeps its place in the pool
	// until TCP gives up or the data source's readTimeout ends. A plain pool keeps it too.
	{
		cells: `(one-pool-)?mysql/(silence|lost-host)`, law: laws.Guest, most: 1,
		text: `the library has kept 1 connections on \w+ after its stop`,
	},
	{
		cells: `(one-pool-)?mysql/(silence|lost-host)`, law: laws.Guest, most: 1,
		text: `the library has kept 5 connections of all pools on \w+, and reserves only 4`,
	},
}

func matchesWhole(pattern, text string) bool {
	return regexp.MustCompile(`^(?:` + pattern + `)$`).MatchString(text)
}

// onlyKnown reports whether a run of a cell has violations, and all of them are known.
func onlyKnown(cell string, violations []laws.Violation) bool {
	seen := make([]int, len(knownViolations))
	for _, v := range violations {
		i := slices.IndexFunc(knownViolations, func(k knownViolation) bool {
			return k.law == v.Law && matchesWhole(k.cells, cell) && matchesWhole(k.text, v.Text)
		})
		if i < 0 || seen[i] == knownViolations[i].most {
			return false
		}
		seen[i]++
	}
	return len(violations) > 0
}

func TestKnownViolationsHaveCellsAndAreSafe(t *testing.T) {
	for _, k := range knownViolations {
		require.NotEmpty(t, cellsWhere(allCells(), func(c cell) bool { return matchesWhole(k.cells, c.name()) }), k.cells)
		require.NotEqual(t, laws.Safe, k.law, k.cells)
		require.False(t, matchesWhole(k.text, "any text"), k.cells)
	}
}

func TestKnownViolationExcusesNoOther(t *testing.T) {
	const cell = "pgbouncer/full-pooler"
	known := laws.Violation{Law: laws.Honest, Text: `proxy on web2 made no progress for 17.2 s, but the check "leader" passed`}
	longer := laws.Violation{Law: laws.Honest, Text: `proxy on web2 made no progress for 27.2 s, but the check "leader" passed`}
	otherLaw := laws.Violation{Law: laws.Back, Text: known.Text}

	require.True(t, onlyKnown(cell, []laws.Violation{known, known}))
	require.False(t, onlyKnown(cell, nil))
	require.False(t, onlyKnown(cell, []laws.Violation{known, known, known}))
	require.False(t, onlyKnown(cell, []laws.Violation{known, longer}))
	require.False(t, onlyKnown(cell, []laws.Violation{otherLaw}))
	require.False(t, onlyKnown(cell+"+freeze", []laws.Violation{known}))
}

func TestKnownViolationStaysRedAndFailsNoResumedRun(t *testing.T) {
	journal := filepath.Join(t.TempDir(), "runs.jsonl")
	for _, run := range []matrix.Run{{Cell: "pgx/kill", Known: true}, {Cell: "pgx/cut", Known: true}, {Cell: "pgx/cut"}} {
		run.Code = "new"
		run.Broken = []string{laws.Honest}
		run.Stalls = map[string]time.Duration{}
		require.NoError(t, matrix.Append(journal, run))
	}

	p := &campaign{code: "new"}
	require.Empty(t, p.resume(t, journal, []cell{cellNamed(t, "pgx/kill"), cellNamed(t, "pgx/cut")}, 1))
	require.Equal(t, []string{"pgx/cut"}, p.failedEarlier)
	require.Equal(t, 2, p.knownEarlier)

	results, err := matrix.Recorded(journal, p.code)
	require.NoError(t, err)
	require.Equal(t, 1, results["pgx/kill"].Failures)
}
