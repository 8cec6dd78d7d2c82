package link

import "time"

// clockEstimator estimates the offset of a peer's wall clock from the last eight pongs, as NTP
// does. It uses the sample with the shortest round trip, which has the smallest possible error.
type clockEstimator struct {
	samples [8]clockSample
	n       int
}

type clockSample struct{ rtt, offset time.Duration }

// add records a pong that arrived at the given readings of the local monotonic and wall clocks.
func (k *clockEstimator) add(p pong, mono, wall int64) {
	// The difference is negative if the peer's clock was stepped between receiving and sending.
	rtt := max(0, mono-p.mono-(p.sent-p.received))
	offset := ((p.received - p.wall) + (p.sent - wall)) / 2
	k.samples[k.n%len(k.samples)] = clockSample{time.Duration(rtt), time.Duration(offset)}
	k.n++
}

// best returns the sample with the shortest round trip. ok is false before the first pong.
func (k *clockEstimator) best() (s clockSample, ok bool) {
	for i := range min(k.n, len(k.samples)) {
		if x := k.samples[i]; i == 0 || x.rtt < s.rtt {
			s = x
		}
	}
	return s, k.n > 0
}
