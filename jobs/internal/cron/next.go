package cron

import (
	"math/bits"
	"time"
)

// day reports whether the date of t matches.
func (c *cron) day(t time.Time) bool {
	if c.month&(1<<t.Month()) == 0 {
		return false
	}

	dom := c.dom&(1<<t.Day()) != 0
	dow := c.dow&(1<<t.Weekday()) != 0
	if c.domStar || c.dowStar {
		return dom && dow
	}
	return dom || dow
}

// next returns the first slot after t. A skipped clock time is due right after the gap, and a
// repeated one only the first time. An expression that matches every hour follows elapsed time, so
// it runs in both copies of a repeated hour.
func (c *cron) next(t time.Time, loc *time.Location) time.Time {
	if c.hour == everyHour {
		return c.nextElapsed(t.In(loc))
	}

	// Treat the wall clock as UTC, where each clock time occurs once. resolve is monotonic, so no
	// earlier clock time can be due after t.
	local := t.In(loc)
	wall := time.Date(local.Year(), local.Month(), local.Day(), local.Hour(), local.Minute(), 0, 0, time.UTC).Add(time.Minute)
	for {
		var ok bool
		wall, ok = c.match(wall)
		if !ok {
			return time.Time{}
		}
		if due := resolve(wall, loc); due.After(t) {
			return due
		}
		wall = wall.Add(time.Minute)
	}
}

// match returns the first clock time at or after wall that the fields allow.
func (c *cron) match(wall time.Time) (time.Time, bool) {
	for limit := wall.AddDate(9, 0, 0); wall.Before(limit); {
		if !c.day(wall) {
			wall = time.Date(wall.Year(), wall.Month(), wall.Day()+1, 0, 0, 0, 0, time.UTC)
			continue
		}

		h := lowest(c.hour, wall.Hour())
		if h < 0 {
			wall = time.Date(wall.Year(), wall.Month(), wall.Day()+1, 0, 0, 0, 0, time.UTC)
			continue
		}

		m := 0
		if h == wall.Hour() {
			m = wall.Minute()
		}
		m = lowest(c.minute, m)
		if m < 0 {
			wall = time.Date(wall.Year(), wall.Month(), wall.Day(), h+1, 0, 0, 0, time.UTC)
			continue
		}

		return time.Date(wall.Year(), wall.Month(), wall.Day(), h, m, 0, 0, time.UTC), true
	}
	return time.Time{}, false
}

// lowest returns the smallest value of set that is at least from, or -1.
func lowest(set uint64, from int) int {
	set = set >> from << from
	if set == 0 {
		return -1
	}
	return bits.TrailingZeros64(set)
}

// nextElapsed is next for an expression that matches every hour. It follows elapsed time.
func (c *cron) nextElapsed(t time.Time) time.Time {
	limit := t.AddDate(9, 0, 0)
	t = t.Add(time.Minute - time.Duration(t.Second())*time.Second - time.Duration(t.Nanosecond()))
	for t.Before(limit) {
		var to time.Time
		if !c.day(t) {
			to = resolve(time.Date(t.Year(), t.Month(), t.Day()+1, 0, 0, 0, 0, time.UTC), t.Location())
			if !to.After(t) { // the clock was set back across midnight
				to = t.Add(time.Duration(60-t.Minute()) * time.Minute)
			}
		} else if m := lowest(c.minute, t.Minute()); m == t.Minute() {
			return t
		} else if m > 0 {
			to = t.Add(time.Duration(m-t.Minute()) * time.Minute)
		} else {
			to = t.Add(time.Duration(60-t.Minute()) * time.Minute)
		}

		// Stop at a change of the UTC offset, which may shift the minutes.
		if _, end := t.ZoneBounds(); !end.IsZero() && end.After(t) && end.Before(to) {
			to = end
		}
		t = to
	}
	return time.Time{}
}

// resolve returns the first instant at which the clock in loc shows wall, which is given as UTC.
// For a skipped clock time it returns the end of the gap.
func resolve(wall time.Time, loc *time.Location) time.Time {
	near := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), 0, loc)
	start, end := near.ZoneBounds()
	shows := func(t time.Time) int64 { _, off := t.Zone(); return t.Unix() + int64(off) }

	var first time.Time
	try := func(t time.Time) { // t: any instant whose offset may be the right one
		_, off := t.Zone()
		at := time.Unix(wall.Unix()-int64(off), 0).In(loc)
		if shows(at) == wall.Unix() && (first.IsZero() || at.Before(first)) {
			first = at
		}
	}

	try(near)
	if !start.IsZero() {
		try(start.Add(-time.Second))
	}
	if !end.IsZero() {
		try(end)
	}
	if !first.IsZero() {
		return first
	}

	// The clock time does not occur, so it lies in the gap at one end of the zone's period.
	for _, t := range []time.Time{start, end} {
		if !t.IsZero() && shows(t.Add(-time.Second)) < wall.Unix() && wall.Unix() < shows(t) {
			return t
		}
	}
	return near // unreachable: a clock time either occurs or lies in a gap
}
