package dirstore

import (
	"context"
	"sync"
	"time"
)

// cancelGrace is how long a change is awaited after its context has ended, so that the caller
// learns the outcome unless the storage hangs.
const cancelGrace = 50 * time.Millisecond

// await runs do in a goroutine and returns its result, because a system call on a hung storage
// cannot be interrupted. If ctx ends and do does not return within grace after that, await returns
// the context's error. onLate, if not nil, then receives the eventual result of do, to release it.
func await[T any](ctx context.Context, grace time.Duration, do func() (T, error), onLate func(T)) (T, error) {
	if ctx.Done() == nil {
		return do()
	}

	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	var wg sync.WaitGroup
	wg.Go(func() {
		v, err := do()
		done <- result{v, err}
	})

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
	}

	if grace > 0 {
		timer := time.NewTimer(grace)
		defer timer.Stop()
		select {
		case r := <-done:
			return r.value, r.err
		case <-timer.C:
		}
	}

	if onLate != nil {
		wg.Go(func() { onLate((<-done).value) })
	}
	var none T
	return none, ctx.Err()
}
