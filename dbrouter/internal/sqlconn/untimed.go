package sqlconn

import "github.com/nines-go/nines/dbrouter/internal/statement"

// noteTiming reports whether a statement may outlast the timeout on a working server. c.timing
// keeps the highest timing until the connection returns to the pool.
func (c *Conn) noteTiming(query string) (untimed bool) {
	timing := c.timingOf(query)
	c.timing = max(c.timing, timing)
	return c.isUntimed(timing)
}

// timingOf scans the text only if the result matters.
func (c *Conn) timingOf(query string) statement.Timing {
	if !c.pool.EndSilent || !c.limited {
		return statement.Timed
	}
	return statement.TimingOf(c.pool.Dialect, query)
}

// isUntimed also considers that the connection's user may have changed the server's timeout.
func (c *Conn) isUntimed(timing statement.Timing) bool {
	return timing != statement.Timed || c.timing == statement.Untimed || c.exposed
}
