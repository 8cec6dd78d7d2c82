package sqllink

import "time"

const (
	// rowOverhead is what a row costs besides its data: its header, columns and index entry.
	rowOverhead = 80
	// trickleRate replaces the budget while the table is too large. It suffices for heartbeats.
	trickleRate = 32 << 10
	// exhaustedAfter is how long data must keep waiting for the budget to count as exhausted.
	exhaustedAfter = 5 * time.Second
	// shortageGap is the time without waiting data that ends a shortage.
	shortageGap = time.Second
)

// budget is a token bucket for the bytes that a process writes. It holds a tenth of a second's
// worth. Datagrams and acknowledgements do not wait for it, so it can be overdrawn.
type budget struct {
	rate     int           // bytes per second
	hold     time.Duration // how long the budget counts as exhausted
	trickle  bool          // the table is too large, so trickleRate applies
	tokens   float64
	refilled time.Time

	shortSince, shortAt time.Time // the start and the latest moment of the last shortage
	exhaustedUntil      time.Time
}

// grant returns how many of the wanted bytes may be written now. It does not spend them.
func (b *budget) grant(wanted int, now time.Time) int {
	rate := float64(b.rate)
	if b.trickle {
		rate = min(rate, trickleRate)
	}

	b.tokens = min(rate/10, b.tokens+rate*now.Sub(b.refilled).Seconds())
	b.refilled = now
	if wanted == 0 || float64(wanted) <= b.tokens {
		return wanted
	}

	if now.Sub(b.shortAt) > shortageGap {
		b.shortSince = now
	}
	b.shortAt = now
	if now.Sub(b.shortSince) >= exhaustedAfter {
		b.exhaustedUntil = now.Add(b.hold)
	}
	return max(0, int(b.tokens))
}

func (b *budget) spend(n int) { b.tokens -= float64(n) }
