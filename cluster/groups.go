package cluster

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// A node that receives no datagrams cannot learn from its peers whether they are better off. During
// a suspected split, nodes therefore also exchange their group sizes through the discovery table.
// These rows have their own type and an empty clustername, so that readers of members skip them.
// The column hostname holds the cluster's name, and the column port the size.
const (
	groupType     = "nines-group"
	groupSuffix   = "/group"
	groupInterval = 500 * time.Millisecond
	groupFresh    = time.Second
	// deadProbation is how long a dead member may need to show a renewed row. Behind a firewall
	// that rejects connections, it is still running.
	deadProbation = 3 * time.Second
)

// exchangeGroups reports this node's group size and reads the others' until ctx ends. A failed
// exchange leaves the node ready, and the next heartbeat reports the database's error.
func (r *registry) exchangeGroups(ctx context.Context) {
	table, ok := r.cfg.Discovery.(*sqlTable)
	if !ok {
		return
	}
	for tick, written := time.Tick(groupInterval), false; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		size, split := r.groupInSplit()
		switch {
		case split:
			written = true
			_ = r.call(ctx, func(ctx context.Context) error {
				sizes, err := table.exchangeGroup(ctx, r.cfg.ClusterName, r.roster.selfID(), size)
				r.roster.update(func(t *membership.Table, now time.Time) {
					for id, size := range sizes {
						t.ReportGroup(id, size, now)
					}
				})
				return err
			})
		case written:
			err := r.call(ctx, func(ctx context.Context) error {
				return table.Deregister(ctx, r.roster.selfID()+groupSuffix)
			})
			written = err != nil
		}
	}
}

// groupInSplit returns the size of this node's group, and whether an unreachable member may be
// running.
func (r *registry) groupInSplit() (size int, split bool) {
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	now := time.Now()
	for id, e := range r.roster.table.All() {
		switch o := r.roster.rows.outsiders[id]; e.State {
		case FateSuspect:
			split = true
		case FateFailed:
			split = split || now.Sub(e.Since) < rowProbation || o != nil && o.running(now)
		case FateDead:
			split = split || e.Info != nil && now.Sub(e.Since) < deadProbation
		}
	}
	return r.roster.table.GroupSize(), split && !r.run.life.Closed()
}

// exchangeGroup stores the group size of a process and returns the recent sizes by process.
func (t *sqlTable) exchangeGroup(ctx context.Context, cluster, id string, size int) (map[string]int, error) {
	if err := t.prepare(ctx); err != nil {
		return nil, err
	}
	update := t.d.Rebind(`UPDATE ClusterDiscovery SET port=?, lastpingat=` + t.now() + ` WHERE id=?`)
	res, err := t.db.ExecContext(ctx, update, size, id+groupSuffix)
	if err != nil {
		return nil, err
	}
	if changed, _ := res.RowsAffected(); changed == 0 {
		if err := t.insert(ctx, groupType, Entry{ID: id + groupSuffix, Hostname: cluster, Port: size}); err != nil {
			return nil, err
		}
	}
	query := `SELECT id, port FROM ClusterDiscovery WHERE type=? AND hostname=? AND lastpingat>` + t.now() + `-?`
	rows, err := t.db.QueryContext(ctx, t.d.Rebind(query), groupType, cluster, groupFresh.Milliseconds())
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	sizes := map[string]int{}
	for err == nil && rows.Next() {
		if err = rows.Scan(&id, &size); err == nil {
			sizes[strings.TrimSuffix(id, groupSuffix)] = size
		}
	}
	return sizes, errors.Join(err, rows.Err())
}
