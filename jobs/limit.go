package jobs

import (
	"context"

	"github.com/nines-go/nines/jobs/internal/store"
)

func (r *Runner) letThrough(ctx context.Context, keys []store.LimitKey) (int, error) {
	n, err := r.store.AdmitLimited(ctx, keys)
	if n > 0 {
		r.wake(topicWake)
	}
	return n, err
}

// letWaiting lets jobs through whose key has room, whichever key: for places that came free unseen, and jobs whose time has come.
func (r *Runner) letWaiting(ctx context.Context) (more bool, err error) {
	keys, err := r.store.KeysWithRoom(ctx)
	if err != nil || len(keys) == 0 {
		return false, err
	}
	let, err := r.letThrough(ctx, keys)
	return let > 0 && len(keys) == store.KeyBatch, err
}
