//go:build !linux

package cluster

import "time"

// boottime returns the time since the start of the process, on the monotonic clock.
func boottime() time.Duration { return time.Since(processStart) }
