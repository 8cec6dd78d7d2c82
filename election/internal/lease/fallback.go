package lease

import (
	"context"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/cpulag"
)

// fallbackTimeout bounds a renewal on the program's pool, which delays the next one on the other pool.
const fallbackTimeout = 300 * time.Millisecond

// onProgramPool returns a Store and a context for a statement that has failed on the background pool.
//
// The program's pool has acquired the mutex, and may still work. A node that can acquire, but neither
// renew nor release, would keep its peers from every mutex that it uses.
func (s *Store) onProgramPool(ctx context.Context) (*Store, context.Context) {
	other := New(s.DB, s.Dialect, s.Name, s.TTL)
	other.Unpin()
	other.stamp = s.stamp
	other.noWAL.Store(s.noWAL.Load())
	other.strict.Store(s.strict.Load())
	return other, connbudget.OnProgramPool(ctx)
}

// renewOnEitherPool is like renewAll, but tries the program's pool after a failure, unless that is busy.
func (s *Store) renewOnEitherPool(ctx context.Context, grants []*Grant, single bool) ([]outcome, error) {
	results, err := s.renewAll(ctx, grants, single)
	if err == nil || ctx.Err() != nil || !connbudget.HasBackground(s.DB) {
		return results, err
	}

	other, ctx := s.onProgramPool(ctx)
	if other.pin.pool.Busy() {
		return nil, err
	}

	// As one task, the late renewals of all mutexes park at most two of the program's connections.
	other.pin.pool.Part = "mutexes"
	ctx, cancel := cpulag.WithTimeout(connbudget.WithTask(ctx, "renew"), s.Timeout(fallbackTimeout))
	defer cancel()

	results, otherErr := other.renewAll(ctx, grants, single)
	if otherErr != nil {
		return nil, err
	}
	return results, nil
}
