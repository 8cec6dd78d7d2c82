package ha

import (
	"context"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dbsettings"
)

// warnOfOvercommit logs a warning if the nodes' pools together can exceed the server's limit. It
// waits until the node has joined, and assumes that its peers are configured like it.
func (a *App) warnOfOvercommit(ctx context.Context) {
	perNode := connbudget.Size(a.db)
	if a.isSQLite() || perNode == 0 || a.node.WaitReady(ctx) != nil {
		return
	}
	if connbudget.HasBackground(a.db) {
		perNode += connbudget.Size(connbudget.BackgroundOf(a.db))
	}

	ctx, cancel := context.WithTimeout(connbudget.Poll(ctx), attemptTimeout)
	defer cancel()
	pool := connbudget.Pool{DB: a.db, Dialect: dialectOf(a.db), Part: "capacity"}
	allowed, err := dbsettings.ConnectionLimit(ctx, pool)
	if err != nil {
		return // The checks report an outage.
	}

	if nodes := len(a.node.Alive()); nodes*perNode > allowed {
		a.log.Warn("ha: the pools of all nodes can open more connections than the database allows",
			"nodes", nodes, "per_node", perNode, "allowed", allowed,
			"remedy", "lower MaxOpenConns or raise max_connections, unless a pooler limits the connections")
	}
}
