package cluster

import (
	"context"
	"encoding/json"
	"time"

	"github.com/nines-go/nines/internal/serving"
)

// exchangeInterval is the time between exchanges of reports while a split is suspected.
const exchangeInterval = 400 * time.Millisecond

// reporter sends a node's report to the processes that it has no link to, and collects theirs.
type reporter struct {
	run      *runState
	roster   *roster
	evidence *evidence
	arbiter  *arbiter
	gossip   *gossiper
	request  func(ctx context.Context, to, topic string, payload []byte) ([]byte, error)
}

// ownRow returns this node's row. Nodes of the second release yield to any size above that of their
// own group, so the size follows the verdict once there is one.
func (r *reporter) ownRow() serving.Row {
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	row := serving.Row{ID: r.roster.id, Size: r.roster.table.GroupSize(), Report: r.roster.self.Serving}
	switch v := r.arbiter.verdict.Load(); {
	case v.passive:
		row.Size = 0
		r.evidence.activeSince = time.Time{}
	case len(v.census.apart) > 0:
		row.Size += len(v.census.apart)
	}
	return row
}

// sendDatagrams sends the node's row to each member that may be running but has no link.
func (r *reporter) sendDatagrams() {
	to := map[string]string{}
	r.roster.mu.Lock()
	r.evidence.pruneLocked(time.Now())
	for id, e := range r.roster.table.All() {
		if id != r.roster.id && !e.Linked && !e.Left && !e.Dead && !e.Forgotten && e.Addr != "" {
			to[id] = e.Addr
		}
	}
	r.roster.mu.Unlock()
	if len(to) == 0 {
		return
	}
	b, _ := json.Marshal(r.ownRow()) // strings and numbers always encode
	for id, addr := range to {
		r.gossip.send(id, addr, b)
	}
}

// exchangeLoop exchanges reports through the table while a split is suspected, and withdraws the
// node's row afterwards.
func (r *reporter) exchangeLoop(ctx context.Context) {
	for written := false; ; {
		var next <-chan time.Time
		switch {
		case r.run.life.Closed():
			return // the row must not be written again after the leave
		case r.arbiter.verdict.Load().census.split:
			r.exchange(ctx)
			written, next = true, time.After(exchangeInterval)
		case written:
			if written = r.withdraw(ctx) != nil; written {
				next = time.After(maxRetryInterval)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-r.arbiter.exchange:
		case <-next:
		}
	}
}

func (r *reporter) exchange(ctx context.Context) {
	e, began := r.evidence, time.Now()
	r.roster.mu.Lock()
	e.started = began
	r.roster.mu.Unlock()
	var own serving.Row
	var rows []serving.Row
	err := e.registry.call(ctx, func(ctx context.Context) (err error) {
		if r.run.life.Closed() {
			return ErrClosed
		}
		own, began = r.ownRow(), time.Now()
		rows, err = e.table.ExchangeReports(ctx, e.cfg.ClusterName, own)
		return err
	})
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	now := time.Now()
	if e.attempted, e.err = began, err; err == nil {
		if e.read = began; !own.Report.Passive {
			e.activeSince = began
		}
		e.forgetLeaversLocked(rows)
		for _, row := range rows {
			// The row is at most this old, however long the statement took.
			e.recordLocked(row, false, began)
		}
	}
	r.arbiter.evaluateLocked(now)
}

func (r *reporter) withdraw(ctx context.Context) error {
	e := r.evidence
	r.roster.mu.Lock()
	e.activeSince = time.Time{}
	clear(e.heard)
	r.roster.mu.Unlock()
	return e.registry.call(ctx, func(ctx context.Context) error {
		return e.table.WithdrawReport(ctx, r.roster.selfID())
	})
}

// askFitness asks the members that send no report for the results of their checks, if this node's
// readiness may depend on them. The console of the second release responds.
func (r *reporter) askFitness(ctx context.Context) {
	r.roster.mu.Lock()
	defer r.roster.mu.Unlock()
	if r.roster.self.Serving.Recent == "" {
		return
	}
	for id, m := range r.roster.table.All() {
		if !m.InView || m.Info == nil || m.Info.Serving != nil {
			continue
		}
		r.run.spawn(func() {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			var f serving.Fitness
			b, err := r.request(ctx, id, serving.FitnessTopic, []byte("{}"))
			if err == nil {
				err = json.Unmarshal(b, &f)
			}
			r.roster.mu.Lock()
			defer r.roster.mu.Unlock()
			if err != nil {
				delete(r.evidence.fitness, id)
				return
			}
			r.evidence.fitness[id] = serving.Report{
				Checked: true, Unable: f.Unfit, Recent: serving.NewSet(f.Failing, serving.MaxFaults),
			}
		})
	}
}
