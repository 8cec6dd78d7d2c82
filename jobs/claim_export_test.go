package jobs

import (
	"context"
	"time"
)

// ClaimRounds takes a lease, and returns the round of a claimer that runs no workers.
func (r *Runner) ClaimRounds(ctx context.Context) (round func(context.Context) (time.Duration, error), err error) {
	context.AfterFunc(ctx, r.liveness.reserved.Close)
	return r.newClaimer(ctx, func(context.Context, *execution) {}).round, r.liveness.heartbeat(ctx, false)
}
