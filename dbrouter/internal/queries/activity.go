package queries

// The activity queries list the session that runs them, the session with the number %d, and the
// user's other sessions that are not idle. A session that waits for its client to read does not
// count as running, because that is how a dead connection looks in the middle of a result.
// In the middle of a request, a PostgreSQL session is both running and receiving.
const (
	// PostgresActivity first leaves any role that the session has assumed, for this statement only.
	// Such a role may not see what the user's sessions do.
	PostgresActivity = postgresServer + `, pid AS id, pid = pg_backend_pid() AS own,
	COALESCE(state, 'disabled') = 'disabled' AS hidden,
	state NOT LIKE 'idle%%' AND wait_event IS DISTINCT FROM 'ClientWrite' AS running,
	wait_event = 'ClientRead' AS receiving,
	extract(epoch FROM now() - query_start)::bigint AS seconds, left(query, 1000) AS query
	FROM pg_stat_activity WHERE (SELECT set_config('role', 'none', true)) IS NOT NULL
	AND (pid IN (pg_backend_pid(), %d) OR (usename = session_user AND datname = current_database()
	AND backend_type = 'client backend' AND state <> 'idle'))`

	// MySQLActivity takes the name of a schema first.
	MySQLActivity = mysqlServer + `, ID AS id, ID = CONNECTION_ID() AS own,
	COMMAND <> 'Sleep' AND COALESCE(STATE, '') NOT IN ('Sending to client', 'Writing to net') AS running,
	TIME AS seconds, LEFT(INFO, 1000) AS query
	FROM %s.processlist WHERE ID IN (CONNECTION_ID(), %d)
	OR (USER = SUBSTRING_INDEX(USER(), '@', 1) AND COMMAND <> 'Sleep')`
)

// Queries for whether a MySQL session has ended. Whatever the user's privileges, the first two
// have an error of their own for a session that does not exist.
const (
	MySQLExplain   = `EXPLAIN FOR CONNECTION %d`
	MariaDBExplain = `SHOW EXPLAIN FOR %d`
	MySQLUptime    = `SHOW GLOBAL STATUS LIKE 'Uptime'`
)
