package drills

import (
	"slices"
	"strings"
)

// poolSize is what docs/ha.md prescribes for ten queries at once.
const poolSize = 16

// A setup is one way to connect the program to its servers.
type setup struct {
	name   string
	server string // postgres, mysql, mariadb or sqlite
	driver string
	pool   string // empty for a plain one, or else router or pgxpool
	// events names those that concern the setup. A plain setup names none, and gets all that need
	// no further server.
	events string

	listener, replica, tcp, redis bool
	poolers                       int
	extraConns                    int // the documented connections of one node beside its pool
}

var setups = []setup{
	{name: "pgx", server: "postgres", driver: "pgx"},
	{name: "pq", server: "postgres", driver: "postgres"},
	{name: "mysql", server: "mysql", driver: "mysql"},
	{
		name: "pq-listener", server: "postgres", driver: "postgres", listener: true, extraConns: 1,
		events: "idle-timeout killed-sessions silence stall-20s switchover deploy",
	},
	{
		name: "router", server: "postgres", driver: "pgx", pool: "router", replica: true, extraConns: 2,
		events: "read-only idle-timeout silence full-server stall-20s switchover replica-stall full-pool+stall-4s",
	},
	{
		name: "pgxpool", server: "postgres", driver: "pgx", pool: "pgxpool",
		events: "short-lifetime killed-sessions silence full-pool+stall-4s",
	},
	{
		name: "pgbouncer", server: "postgres", driver: "postgres", poolers: 1,
		events: "read-lock killed-sessions full-pooler restart cut-in-fence",
	},
	{
		name: "two-pgbouncers", server: "postgres", driver: "pgx", pool: "router", poolers: 2, extraConns: 2,
		events: "silence full-pooler stall-4s",
	},
	{
		name: "mariadb", server: "mariadb", driver: "mysql",
		events: "dump restore read-lock alter idle-timeout switchover cut-in-fence",
	},
	{name: "sqlite", server: "sqlite", driver: "sqlite", events: "read-lock vacuum export kill kill-in-mutex deploy"},
	{name: "tcp", server: "postgres", driver: "pgx", tcp: true, events: "stall-20s restart kill freeze cut deploy"},
	{name: "redis", server: "postgres", driver: "postgres", redis: true, events: "stall-20s redis-restart kill"},
}

func (s setup) isPlain() bool { return s.events == "" }

func (s setup) gets(e event) bool {
	return s.isPlain() && !e.special || slices.Contains(strings.Fields(s.events), e.name)
}

// These are the operations that a fault can block, by what they need.
var (
	needJobTable = []string{"enqueue", "jobs", "schedule"}
	needPool     = slices.Concat(needJobTable,
		[]string{"queries", "commit", "outbox", "fenced", "mutex", "trylock", "values", "limits", "files"})
	needBroker = []string{"publish", "messages", "outbox"}
)

// needDatabase returns the operations that cannot work without writes to the database.
func (s setup) needDatabase() []string {
	ops := slices.Concat(needPool, []string{"leader", "proxy"})
	if !s.tcp {
		ops = append(ops, "cache", "forward")
	}
	if !s.tcp && !s.redis {
		ops = append(ops, needBroker...)
	}
	return ops
}
