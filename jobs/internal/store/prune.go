package store

import (
	"context"
	"fmt"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

// Prune deletes up to 1,000 jobs that finished more than keep ago.
func (s *Store) Prune(ctx context.Context, keep time.Duration) (int64, error) {
	where := fmt.Sprintf(`{done_us} < {now}-%d`, keep.Microseconds())
	if s.d == dialect.Postgres {
		return s.exec(ctx, `WITH c AS MATERIALIZED (SELECT id FROM nines_jobs WHERE `+where+` ORDER BY {order_done} LIMIT 1000 {lock}) DELETE FROM nines_jobs j USING c WHERE j.id=c.id`)
	}
	if s.d == dialect.MySQL {
		return s.exec(ctx, `DELETE FROM nines_jobs WHERE `+where+` ORDER BY {order_done} LIMIT 1000`)
	}
	return s.exec(ctx, `DELETE FROM nines_jobs WHERE id IN (SELECT id FROM nines_jobs WHERE `+where+` ORDER BY {order_done} LIMIT 1000)`)
}
