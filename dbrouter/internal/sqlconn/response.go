package sqlconn

import (
	"context"
	"database/sql/driver"
	"slices"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/sqlscan"
	"github.com/nines-go/nines/dbrouter/internal/statement"
)

// overrides records whether the program may have changed the server's timeout by itself. No
// response is overdue then, so the watchdog must not run.
type overrides struct {
	possible bool // holds until the connection returns to the pool
	recheck  bool // the change may outlast that, so the server must be asked
	raised   bool // the server has reported a longer timeout than the router's, or none
}

// note records the timing of a statement that has been sent.
func (o *overrides) note(timing statement.Timing) {
	o.possible = o.possible || timing == statement.Untimed || timing == statement.SetsTimeout
	o.recheck = o.recheck || timing == statement.SetsTimeout
}

// configuredTimeout returns Options.Timeout, unless WithTimeout has raised it for the call. A lower
// value already is the deadline of each statement, and does not apply to BEGIN or COMMIT.
func (c *Conn) configuredTimeout(ctx context.Context) time.Duration {
	d := c.callTimeout(ctx)
	if !c.limited || c.pool.Timeout <= 0 || d < 0 {
		return unlimited
	}
	return max(d, c.pool.Timeout)
}

// responseTimeout returns the time within which a working server responds to a call.
func (c *Conn) responseTimeout(ctx context.Context) time.Duration {
	if c.overrides.possible || c.overrides.raised {
		return unlimited
	}
	return c.configuredTimeout(ctx)
}

// planStatement returns the wait for a statement, and what c.overrides must note once it is sent.
func (c *Conn) planStatement(ctx context.Context, query string, args []driver.NamedValue) (wait, statement.Timing) {
	if !c.limited || c.pool.Timeout <= 0 {
		return wait{}, statement.Timed
	}
	timing := statement.TimingOf(c.pool.Dialect, query)
	if timing == statement.Untimed && slices.ContainsFunc(args, namesTimeout) {
		timing = statement.SetsTimeout
	}
	if timing != statement.Timed {
		if c.tx != nil {
			c.tx.timeout = unlimited
		}
		return wait{}, timing
	}
	w := waitOf(ctx, c.responseTimeout(ctx))
	if c.tx != nil {
		c.tx.timeout = max(c.tx.timeout, w.timeout)
	}
	if statement.IsSelect(c.pool.Dialect, query) && c.pool.classes.Classify(query) == sqlscan.Doubtful {
		timing = statement.Untimed // A stored function can change the timeout of later statements.
	}
	return w, timing
}

func namesTimeout(arg driver.NamedValue) bool {
	text, _ := arg.Value.(string)
	return statement.NamesTimeout(text)
}

// endWait returns the wait for COMMIT or ROLLBACK. These may do work that statements have deferred,
// so they get the longest timeout of any. The server need not time them, so a deadline of the
// program applies instead, even if it is later.
func (t *guardedTx) endWait() wait {
	_, hasDeadline := t.ctx.Deadline()
	if hasDeadline {
		return wait{}
	}
	return waitOf(t.ctx, max(t.timeout, t.conn.responseTimeout(t.ctx)))
}

// resetOverrides finds out which timeout the connection's last user has left behind.
func (c *Conn) resetOverrides(ctx context.Context) error {
	o := &c.overrides
	o.possible = false
	if !o.recheck || c.timeout.variable == "" || c.pool.Timeout <= 0 {
		return nil
	}
	_, d, err := c.showTimeout(untracked(ctx))
	// A value from WithTimeout will be restored later, and must then be read again.
	*o = overrides{raised: d <= 0 || d > c.pool.Timeout, recheck: c.timeout.changed}
	return err
}
