package cache

import (
	"context"
	"fmt"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/nilcheck"
)

// serverMemory is after how many responses of others a server counts as gone.
const serverMemory = 30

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
	pool := connbudget.Pool{DB: inv.cfg.DB, Dialect: d, Part: "cache"}
	query := d.ServerQuery()
	servers := recentServers{ages: map[string]int{}}
	ctx := connbudget.Poll(context.Background())

	// Loads use the program's pool, which can follow a failover later than a background pool.
	programLags := false
	for ; query != "" && !inv.closed.Load() && inv.cfg.Node.Alive() != nil; time.Sleep(watchInterval) {
		server := askServer(ctx, pool, query)
		if server == "" {
			continue
		}

		first := len(servers.ages) == 0
		changed := servers.changed(server)
		if changed && !first {
			programLags = connbudget.HasBackground(pool.DB)
		} else if programLags && askServer(connbudget.OnProgramPool(ctx), pool, query) == server {
			programLags = false
			changed = true
		}

		if changed && !inv.closed.Load() {
			inv.apply(invalidation{all: true})
		}
	}
}

// recentServers keeps a pooler that spreads queries over several servers from looking like a
// failover every second.
type recentServers struct {
	ages     map[string]int // responses since each server's last
	returned bool           // a known server has followed another since the last change
}

// changed records a response, and reports whether it shows a failover. The return of a known server
// counts only once another is gone.
func (r *recentServers) changed(server string) bool {
	age, known := r.ages[server]
	r.returned = r.returned || age > 0
	changed := !known
	delete(r.ages, server)
	for other := range r.ages {
		r.ages[other]++
		if r.ages[other] == serverMemory {
			delete(r.ages, other)
			changed = changed || r.returned
		}
	}
	r.ages[server], r.returned = 0, r.returned && !changed
	return changed
}

// askServer returns "" if the query fails, so that the entries stay in use during an outage.
func askServer(ctx context.Context, pool connbudget.Pool, query string) string {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()

	var server string
	_ = connbudget.QueryRow(ctx, pool, query).Scan(&server)
	return server
}
