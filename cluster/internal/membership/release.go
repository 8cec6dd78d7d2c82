package membership

import "time"

// oldestRelease is the oldest serving.Release with which this one forms a cluster.
const oldestRelease = 107

// Supported reports whether the sender's release may be a member.
func (in *Info) Supported() bool {
	if in.Serving == nil {
		return false
	}
	if in.Release == 0 {
		// Release 0.1.7 needs this, because it sends no number. It sets Dormancy, and expects
		// that of its peers. Releases from 0.1.2 to 0.1.6 cannot be distinguished from it.
		return in.Dormancy
	}
	return in.Release >= oldestRelease
}

// Expel records a process as one that has left, which is final. It reports whether that is new.
func (t *Table) Expel(id string, now time.Time) bool {
	e := t.getOrAdd(id, now)
	if e.Left || id == t.self {
		return false
	}
	e.Left = true
	e.Expelled = true
	e.InGossip = false
	e.Seen = now
	return true
}
