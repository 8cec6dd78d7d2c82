package dirstore

import "time"

// SetRecheckInterval sets recheckInterval.
func SetRecheckInterval(d time.Duration) { recheckInterval = d }

// SetWindow sets listWindow and returns a function that restores it.
func SetWindow(n int) (back func()) {
	before := listWindow
	listWindow = n
	return func() { listWindow = before }
}

// IsLocal reports whether dir is on a local file system.
func IsLocal(dir string) bool {
	v, err := openVolume(Config{Dir: dir})
	return err == nil && v.close() == nil && v.local
}
