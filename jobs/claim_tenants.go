package jobs

import (
	"context"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// maxTurns bounds the tenants that one round of the claimer serves in a queue.
const maxTurns = 100

// rotation is the claimer's place in the circle of a queue's tenants. The jobs without a tenant
// take their turn as the tenant "".
type rotation struct {
	last     string        // the tenant that had the latest turn
	wraps    int           // how often "" has had its turn since the latest claim of a job
	more     bool          // the next round should follow at once
	wait     time.Duration // until the first rate limit of a waiting tenant allows a job; 0 for none
	probed   bool          // the latest round has looked for tenants
	probedAt time.Time     // when the claimer last did that
	busy     bool          // the latest claim of the jobs without a tenant has got several, or all that it asked for
	floors   floors        // of the jobs without a tenant
	scan     tenantScan

	// The database remembers the place, because short-lived processes would otherwise serve only
	// the first tenants.
	resumed       bool      // the queue has had a tenant, and the stored place has been read
	served, saved string    // the tenant of the latest job, and the one that was stored last
	savedAt       time.Time // when that was
}

// restart forgets the times of the previous Step.
func (r *rotation) restart() {
	*r = rotation{last: r.last, resumed: r.resumed, served: r.served, saved: r.saved}
}

// claimInTurn claims and starts up to limit jobs of a queue, in equal shares of its tenants. Until
// this process has seen a tenant in the queue, it looks for one only once per poll.
func (c *claimer) claimInTurn(ctx context.Context, queue string, limit int) (int, error) {
	r := c.rotations[queue]
	if r == nil {
		r = &rotation{}
		c.rotations[queue] = r
	}

	_, enqueued := c.tenantQueues.Load(queue)
	r.probed = r.resumed || enqueued || time.Since(r.probedAt) >= c.poll
	if !r.probed {
		jobs, err := c.claim(c.request(queue, store.Turn{}, limit))
		return len(jobs), err
	}

	turns, whole, err := c.nextTurns(ctx, queue, r, min(limit+1, maxTurns))
	if err != nil {
		return 0, err
	}
	r.probedAt = time.Now()

	// This process sees its first tenant in the queue, so it continues at the stored place.
	if !r.resumed && len(turns) > 1 {
		if r.last, err = c.store.Tenants().LastTurn(ctx, queue); err != nil {
			return 0, err
		}
		r.resumed = true
		r.served = r.last
		r.saved = r.last
		return c.claimInTurn(ctx, queue, limit)
	}

	// If this round continues the last one, it keeps what that has found.
	if !r.more {
		r.wait = 0
		r.wraps = 0
	}
	total, open, err := c.claimShares(queue, r, turns, limit)

	// While workers are free, the next round goes on with the tenants that this one has not
	// reached. Once "" has had two turns without a claim in between, every tenant has had one.
	canClaim := open && total < limit
	tenantsAreLeft := !whole && r.wraps < 2
	r.more = canClaim && (r.more || tenantsAreLeft)
	if s := &r.scan; s.opens != nil && !s.usedAt.IsZero() {
		r.wait = s.wait()
	}

	if err == nil && time.Since(r.savedAt) >= c.poll {
		c.saveTurn(ctx, queue)
	}
	return total, err
}

// claimShares gives each tenant its share of limit, and then divides what is left among those that
// have used theirs. open reports that the queue's own limits allow further claims.
func (c *claimer) claimShares(queue string, r *rotation, turns []store.Turn, limit int) (total int, open bool, err error) {
	r.more = false
	for first := true; len(turns) > 0 && total < limit; first = false {
		var filled []store.Turn
		left := countOpen(turns)
		claimed := map[string]claimedShare{}
		for i, turn := range turns {
			if total == limit || c.isThrottled(queue) {
				return total, false, nil
			}

			n := 0
			if turn.Open() {
				if _, done := claimed[turn.Tenant]; !done {
					err = c.claimTogether(queue, turns[i:], limit-total, left, claimed)
				}
				share := claimed[turn.Tenant]
				n = share.jobs
				total += share.jobs
				left--
				if err != nil || c.queueFull { // the tenant keeps its turn
					return total, false, err
				}
				if n == share.limit {
					filled = append(filled, turn)
				}
			} else if turn.Wait > 0 && (r.wait == 0 || turn.Wait < r.wait) {
				r.wait = turn.Wait
			}

			if first {
				r.last = turn.Tenant
				if turn.Tenant == "" {
					r.wraps++
				}
			}

			// After a claim, the wait that is known may be outdated. The next round then follows at
			// once, and learns how long a limited tenant has to wait.
			if n > 0 {
				r.more = r.more || turn.Limited || r.wait > 0
				r.wraps = 0
				r.wait = 0
				r.served = turn.Tenant
			}
		}

		turns = filled
	}
	return total, true, nil
}

// A claimedShare is how many jobs a claim could take of a tenant, and how many it has taken.
type claimedShare struct{ limit, jobs int }

// claimTogether claims the share of the first turn, and those of the next ones if they fit in the
// same statement. It records them in claimed. open is the number of tenants that divide the free
// workers.
func (c *claimer) claimTogether(queue string, turns []store.Turn, free, open int, claimed map[string]claimedShare) error {
	var req store.Claim
	for i, turn := range turns {
		needsOwnClaim := turn.Open() && turn.Limited
		if i > 0 && (free == 0 || needsOwnClaim || !c.store.Claims().IsPlain(req)) {
			break
		}
		if !turn.Open() {
			continue
		}

		share := (free-1)/open + 1
		if i == 0 {
			req = c.request(queue, turn, share)
		} else {
			req.Others = append(req.Others, store.Share{Tenant: turn.Tenant, Limit: share})
		}
		claimed[turn.Tenant] = claimedShare{limit: share}
		free -= share
		open--
	}

	jobs, err := c.claim(req)
	for _, j := range jobs {
		_, tenant := store.SplitLane(j.Lane)
		claimed[tenant] = claimedShare{claimed[tenant].limit, claimed[tenant].jobs + 1}
	}
	return err
}

// saveTurn stores the place in a queue's rotation if it has changed.
func (c *claimer) saveTurn(ctx context.Context, queue string) {
	r := c.rotations[queue]
	if r.served == r.saved {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.times.lastTry)
	defer cancel()
	r.saved = r.served
	r.savedAt = time.Now()
	_ = c.store.Tenants().SaveTurn(ctx, queue, r.saved) // An older place makes only one pass uneven.
}
