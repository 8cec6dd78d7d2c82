package wsfanout

import "time"

// A clock measures monotonic time since New. Its readings are never compared with another node's.
type clock struct{ start time.Time }

// newClock returns a clock that never reads 0, which stands for "never". In simulated time, a hub
// can exchange greetings in the instant of its creation.
func newClock() clock { return clock{time.Now().Add(-time.Nanosecond)} }

func (c clock) now() time.Duration { return time.Since(c.start) }

// A pauseDetector notices that the process was not scheduled for a while, as during a SIGSTOP or
// heavy swapping. The protocol gets an input at least every tickInterval, so a much longer time
// between two inputs is a pause. A leader must then confirm that it still leads (R23). The protocol
// lock guards the fields.
type pauseDetector struct {
	started   bool // lastInput is set
	lastInput time.Duration
	resumedAt time.Duration // when the latest pause ended, or 0 if there has been none
	latest    time.Duration // its length
}

// observe records an input. It returns the length of the pause that the input ends, or 0.
func (d *pauseDetector) observe(now, threshold time.Duration) (pause time.Duration) {
	if d.started && now-d.lastInput > threshold {
		pause = now - d.lastInput
		d.resumedAt = now
		d.latest = pause
	}
	d.lastInput = now
	d.started = true
	return pause
}

// resumedWithin reports whether a pause ended less than window before now.
func (d *pauseDetector) resumedWithin(window, now time.Duration) bool {
	return d.resumedAt != 0 && now-d.resumedAt < window
}
