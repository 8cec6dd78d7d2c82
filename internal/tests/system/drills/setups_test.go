package drills

import (
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/tests/system/drills/laws"
)

// These are what docs/reference/connections.md prescribes for ten queries at once.
const (
	appConns        = 10
	backgroundConns = 12 // of a second pool
	libraryConns    = 6  // what a single pool adds for the library
	shareConns      = 8  // the most that the library holds while a part is busy or its table locked
	connectTimeout  = 5 * time.Second
)

// A setup is one way to connect the program to its servers.
type setup struct {
	name   string
	server string // postgres, mysql, mariadb or sqlite
	driver string
	pool   string // empty for a plain one, or else router, pgxpool or traced
	// events names those in which the setup takes a path of its own.
	events   string
	taught   bool // the manual teaches it for production, so it also gets all that are not special
	balancer bool // logins pass through haproxy
	table    bool // the links stay in the database
	connects bool // ha.Connect or hapgx.Open opens the background pool; see node.connects

	twoPools, listener, replica, tcp, redis bool
	poolers                                 int
}

const peaks = " busy-logins busy-jobs waking-jobs busy-database publish-flood"

// tableEvents are those in which links through the database behave differently from direct ones.
const tableEvents = "read-only stall-20s restart kill cut cut-in-mutex deploy"

var setups = []setup{
	{name: "pgx", server: "postgres", driver: "pgx", twoPools: true, connects: true, taught: true, events: peaks},
	{name: "pq", server: "postgres", driver: "postgres", twoPools: true, connects: true, taught: true, events: peaks},
	{name: "mysql", server: "mysql", driver: "mysql", twoPools: true, connects: true, taught: true, events: peaks},
	{name: "router-pgx", server: "postgres", driver: "pgx", pool: "router", twoPools: true, connects: true, taught: true},
	{
		name: "router-pq", server: "postgres", driver: "postgres", pool: "router", twoPools: true, connects: true,
		listener: true, taught: true,
	},
	{
		// The other events need a server or a network. A frozen process may keep the file's write lock.
		name: "router-sqlite", server: "sqlite", driver: "sqlite", pool: "router", connects: true,
		events: "export read-lock vacuum bulk unknown-zone short-lifetime service-down kill kill-in-fence deploy rollback" + peaks,
	},
	{
		name: "one-pool-pgx", server: "postgres", driver: "pgx",
		events: "alter rotation lost-host full-pool restart full-pool+stall-4s",
	},
	{name: "one-pool-pq", server: "postgres", driver: "postgres", events: "alter silence full-pool+stall-4s"},
	{name: "one-pool-mysql", server: "mysql", driver: "mysql", events: "dump alter demotion full-pool+stall-4s"},
	{name: "traced", server: "postgres", driver: "postgres", pool: "traced", events: "killed-sessions silence stall-20s"},
	{
		name: "router-replica", server: "postgres", driver: "pgx", pool: "router", twoPools: true, connects: true, replica: true,
		events: "read-only stall-20s switchover demotion replica-stall replica-lag kill deploy full-pool+stall-4s",
	},
	{
		name: "pgxpool", server: "postgres", driver: "pgx", pool: "pgxpool",
		events: "short-lifetime killed-sessions silence full-pool+stall-4s",
	},
	{
		name: "hapgx", server: "postgres", driver: "pgx", pool: "pgxpool", twoPools: true, connects: true,
		events: "killed-sessions silence demotion lost-host kill deploy",
	},
	{
		name: "pgbouncer", server: "postgres", driver: "postgres", twoPools: true, connects: true, poolers: 1,
		events: "read-lock alter killed-sessions full-pooler paused-pooler restart cut-in-fence",
	},
	{
		name: "two-pgbouncers", server: "postgres", driver: "pgx", pool: "router", poolers: 2,
		events: "silence full-pooler paused-pooler stall-4s",
	},
	{
		name: "pooled-pgx", server: "postgres", driver: "pgx", pool: "router", twoPools: true, replica: true, poolers: 1,
		events: "lost-master lost-replica",
	},
	{
		name: "pooled-pq", server: "postgres", driver: "postgres", pool: "router", twoPools: true, replica: true, poolers: 1,
		events: "lost-master lost-replica",
	},
	{name: "mariadb", server: "mariadb", driver: "mysql", events: "dump restore alter idle-timeout switchover cut-in-fence"},
	{name: "sqlite", server: "sqlite", driver: "sqlite", events: "read-lock export kill"},
	{
		name: "table-pgx", server: "postgres", driver: "pgx", twoPools: true, connects: true, table: true,
		events: tableEvents,
	},
	{
		name: "table-mysql", server: "mysql", driver: "mysql", twoPools: true, connects: true, table: true,
		events: tableEvents,
	},
	{name: "tcp", server: "postgres", driver: "pgx", tcp: true, events: "stall-20s kill freeze cut deploy" + peaks},
	{name: "redis", server: "postgres", driver: "postgres", redis: true, events: "stall-20s redis-restart kill"},
	{name: "haproxy", server: "postgres", driver: "pgx", twoPools: true, balancer: true, events: "busy-logins"},
}

func (s setup) gets(e event) bool {
	if s.taught && !e.special {
		return true
	}
	return slices.Contains(strings.Fields(s.events), e.name)
}

// maxSessions returns the connections that the manual allows one node, in its pools and beside them.
func (s setup) maxSessions() int {
	beside := 0
	if s.pool == "router" {
		beside = 2
	}

	sessions := appConns + libraryConns + beside
	if s.twoPools {
		sessions = appConns + backgroundConns + 2*beside
	}
	if s.listener {
		sessions++
	}
	return sessions
}

// shares returns what the manual allows the library on one node.
func (s setup) shares() map[string]laws.Share {
	if s.server == "sqlite" {
		return nil // The parts reserve nothing there.
	}

	reserved := 4 // for heartbeats, their spare, the elector's lock and held mutexes
	if s.driver == "pgx" {
		reserved++ // for notifications
	}
	return map[string]laws.Share{
		"all pools":              {Usual: shareConns, Reserved: reserved},
		"the application's pool": {Usual: 1}, // for its check, beside a background pool
	}
}

// These are the operations that a fault can block, by what they need.
var (
	needJobTable = []string{"enqueue", "jobs", "schedule", "purchase", "wait"}
	needPool     = slices.Concat(needJobTable, []string{
		"queries", "reads", "commit", "outbox", "fenced", "mutex", "trylock", "duty",
		"values", "limits", "reopened", "files", "old file",
		"session", "claim", "append", "cleanup", "upload", "inventory",
	})
	needBroker = []string{"publish", "messages", "outbox"}
)

// needDatabase returns the operations that cannot work without the database.
func (s setup) needDatabase() []string {
	ops := slices.Concat(needPool, []string{"leader", "proxy"})
	if !s.tcp {
		ops = append(ops, "cache", "evict", "hit", "forward")
	}
	if !s.tcp && !s.redis {
		ops = append(ops, needBroker...)
	}
	return ops
}
