package sqllink

import (
	"maps"
	"net/netip"
	"time"

	"github.com/nines-go/nines/cluster/internal/hostaddr"
)

// maxOpeningPause limits the time for which no channel is opened to a silent process.
const maxOpeningPause = time.Minute

// silentPeers spaces out the attempts to open channels to processes without a port that do not
// respond. Discovery lists a crashed one for half an hour, and each attempt adds rows to the table
// and a cursor to every poll. No other process ever gets its address, and if it was only paused or
// without the database, it opens a channel itself when it returns. Two running processes can be
// silent to each other, for example on two masters, so Config.Runs overrides a pause.
type silentPeers map[netip.AddrPort]silence

type silence struct {
	pause   time.Duration // after the next failure
	retryAt time.Time
}

// add records that a process has not accepted a channel. The first failure causes no pause.
func (s silentPeers) add(peer netip.AddrPort, now time.Time) {
	maps.DeleteFunc(s, func(_ netip.AddrPort, old silence) bool { return now.Sub(old.retryAt) > maxOpeningPause })
	if hostaddr.Placeholders.Contains(peer.Addr()) {
		pause := s[peer].pause
		s[peer] = silence{min(max(2*pause, 2*ackTimeout), maxOpeningPause), now.Add(pause)}
	}
}
