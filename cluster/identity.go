package cluster

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/google/uuid"
)

// maxAhead is how far the cluster's newest ID may lie in this node's future before the clocks must be wrong.
const maxAhead = 24 * time.Hour

// newID returns a version 7 UUID. IDs sort by creation time, also within one process.
func newID() string { return uuid.Must(uuid.NewV7()).String() }

// makeID returns a version 7 UUID with the given time. fraction fills the 12 bits that follow the
// milliseconds.
func makeID(ms int64, fraction uint16) string {
	u := uuid.New()
	binary.BigEndian.PutUint64(u[:], uint64(ms)<<16|0x7000|uint64(fraction&0x0fff))
	return u.String()
}

// idTime returns the creation time of an ID. IDs are compared as strings, so only the canonical
// lower-case form is valid.
func idTime(id string) (t time.Time, ok bool) {
	u, err := uuid.Parse(id)
	if err != nil || u.Version() != 7 || u.String() != id {
		return time.Time{}, false
	}
	return time.UnixMilli(int64(binary.BigEndian.Uint64(u[:]) >> 16)), true
}

// idAbove returns own when it is greater than highest, else a new ID that is, so that age decides order also when this clock is behind.
func idAbove(own, highest string, now time.Time) (string, error) {
	t, ok := idTime(highest)
	if !ok || own > highest {
		return own, nil
	}
	if at, ok := idTime(own); ok && at.After(now) {
		now = at // this process' clock has been there: it was set back, or is a test's
	}
	if ahead := t.Sub(now); ahead > maxAhead {
		return "", fmt.Errorf("cluster: the newest process of the cluster was started %v ahead of this host's clock (%s); set the clocks of all hosts, for example with NTP", ahead.Round(time.Second), now.UTC().Format(time.RFC3339))
	}
	return makeID(t.UnixMilli()+1, 0), nil
}
