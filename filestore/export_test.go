package filestore

import "time"

// SetLimits sets how long a Proof waits for other members, its storage and stale caches. A zero
// duration keeps the default.
func SetLimits(p *Proof, members, storage, caches time.Duration) {
	if members != 0 {
		p.timeouts.request, p.timeouts.firstResponse, p.timeouts.verdict = members, members, members
	}
	if storage != 0 {
		p.timeouts.hang = storage
	}
	if caches != 0 {
		p.timeouts.stale = caches
	}
}

var CreateStoreID = (*Proof).createStoreID
