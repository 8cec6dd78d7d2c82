package sqlconn

import (
	"github.com/nines-go/nines/dbrouter/internal/statement"
	"github.com/nines-go/nines/internal/dialect"
)

// noteTiming reports whether a statement may outlast the timeout on a working server. c.timing
// keeps the highest timing until the connection returns to the pool.
func (c *Conn) noteTiming(query string) (untimed bool) {
	timing := c.timingOf(query)
	c.timing = max(c.timing, timing)
	return c.isUntimed(timing)
}

// timingOf scans the text only if the result matters. PostgreSQL shows a request that is still
// arriving, which is lost only if the server times it.
func (c *Conn) timingOf(query string) statement.Timing {
	matters := c.pool.EndSilent || c.pool.Dialect == dialect.Postgres
	if !matters || !c.limited {
		return statement.Timed
	}
	return statement.TimingOf(c.pool.Dialect, query)
}

// isUntimed also considers that the connection's user may have changed the server's timeout.
func (c *Conn) isUntimed(timing statement.Timing) bool {
	return timing != statement.Timed || c.timing == statement.Untimed || c.exposed
}
