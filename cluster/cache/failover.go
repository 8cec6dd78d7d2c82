package cache

import (
	"context"
	"fmt"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/nilcheck"
)

// serverQueries return a text that changes with a failover, and on PostgreSQL also with a restart.
var serverQueries = map[dialect.Dialect]string{
	dialect.Postgres: `SELECT extract(epoch FROM pg_postmaster_start_time())::text`,
	dialect.MySQL:    `SELECT CONCAT_WS(' ', @@server_id, @@hostname, @@port)`,
}

// serverTimeout keeps a lost server from hiding its successor.
const serverTimeout = 3 * time.Second

func checkDB(db cluster.DB) []error {
	if db == nil {
		return nil
	}
	if nilcheck.IsNil(db) {
		return []error{fmt.Errorf("cache: DB is a nil %T; open the database first, or leave DB out", db)}
	}
	if _, err := dialect.Of(db.DriverName()); err != nil {
		return []error{fmt.Errorf("cache: DB: %w", err)}
	}
	return nil
}

// watchDatabase empties the cache whenever another server responds, because that one may lack
// commits that the entries reflect. The first response counts too, since entries may precede it.
// It returns when the Invalidator is closed or the Node has stopped.
func (inv *Invalidator) watchDatabase() {
	d, _ := dialect.Of(inv.cfg.DB.DriverName())
	query, last := serverQueries[d], ""
	for ; query != "" && !inv.closed.Load() && inv.cfg.Node.Alive() != nil; time.Sleep(watchInterval) {
		if server := askServer(inv.cfg.DB, query); server != "" && server != last && !inv.closed.Load() {
			last = server
			inv.apply(invalidation{all: true})
		}
	}
}

// askServer returns "" if the query fails, so that the entries stay in use during an outage.
func askServer(db cluster.DB, query string) string {
	ctx, cancel := context.WithTimeout(context.Background(), serverTimeout)
	defer cancel()
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		return ""
	}
	defer rows.Close()
	var server string
	if rows.Next() {
		_ = rows.Scan(&server)
	}
	return server
}
