package cluster

import (
	"time"

	"golang.org/x/sys/unix"
)

// boottime returns the time since boot, including time spent suspended. Setting the wall clock does
// not affect it.
func boottime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return time.Since(processStart)
	}
	return time.Duration(ts.Nano())
}
