package jobstest

import (
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/jobs"
)

// Clock is the time of a simulated database. It advances only when it is set. It is safe for
// concurrent use.
type Clock struct{ us atomic.Int64 }

// NewClock returns a clock that shows start.
func NewClock(start time.Time) *Clock {
	c := &Clock{}
	c.Set(start)
	return c
}

// Now returns the time, in UTC and whole microseconds.
func (c *Clock) Now() time.Time { return time.UnixMicro(c.us.Load()).UTC() }

// Set sets the time, which may be earlier than before.
func (c *Clock) Set(now time.Time) { c.us.Store(now.UnixMicro()) }

// Add advances the clock by d, which may be negative.
func (c *Clock) Add(d time.Duration) { c.us.Add(d.Microseconds()) }

type clocked struct {
	jobs.DB
	clock *Clock
}

// NowUS replaces the database's clock; see jobs.DB.
func (d clocked) NowUS() int64 { return d.clock.us.Load() }

// DB returns a handle on db that makes a jobs.Runner use clock instead of the database's time.
func DB(db jobs.DB, clock *Clock) jobs.DB { return clocked{db, clock} }
