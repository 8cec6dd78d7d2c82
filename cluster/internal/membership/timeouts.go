package membership

import (
	"time"

	"github.com/nines-go/nines/cluster/internal/hostaddr"
)

// roundTripsPerLink bounds the round trips that it takes to open a channel and a link.
const roundTripsPerLink = 8

// SetRoundTrip records how long the statements of a round trip through the database take. The owner
// calls it once for each tick. The value falls gradually, because responses are still in flight
// when the database recovers.
func (t *Table) SetRoundTrip(to func(addr string) time.Duration) {
	for _, e := range t.members {
		if !e.Left && !e.Forgotten {
			e.roundTrip = max(to(e.Addr), e.roundTrip-e.roundTrip/16)
		}
	}
}

// SetOwnDelay records how much longer a round trip takes because this process lacks CPU time. No
// member is failed for that time.
func (t *Table) SetOwnDelay(delay time.Duration) { t.ownDelay = delay }

// Timeouts returns the timeouts after which this node acts against a member. If the member is
// behind the database, each grows once the statements take more than half of it.
//
// This node must doubt its own authority after the configured Query, because a peer may find the
// database faster and fail it after the configured Fail.
func (t *Table) Timeouts(e *Member) Timeouts {
	to := t.cfg.Timeouts
	trip := e.roundTrip
	to.Fail += t.ownDelay
	to.Link += t.ownDelay

	if trip == 0 {
		return to
	}

	isBehindDatabase := e.Database || hostaddr.IsPlaceholder(e.Addr) ||
		hostaddr.IsPlaceholder(t.members[t.self].Addr)
	if !isBehindDatabase {
		return to
	}

	to.Link = max(to.Link, to.Link/2+roundTripsPerLink*trip)
	if e.Info == nil {
		trip *= 2 // it sends no heartbeats yet, and a ping needs a channel first
	}
	to.Ping = max(to.Ping, to.Ping/2+trip)
	to.Query = max(to.Query, to.Query/2+trip)
	to.Fail = max(to.Fail, to.Fail/2+trip)
	return to
}
