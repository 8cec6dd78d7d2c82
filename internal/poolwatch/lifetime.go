package poolwatch

import (
	"context"
	"database/sql"
	"reflect"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

const (
	// minLifetime keeps a pool from logging in for each statement.
	minLifetime  = time.Second
	lifetimeStep = 250 * time.Millisecond
	// retireTime is how long the program may keep an old connection, and still have it closed.
	retireTime = 10 * time.Minute
)

// retiring has the pools whose lifetime is not the program's. Two Apps may share a pool.
var retiring sync.Map

// retire makes the pool close the connections that it has now, each when it is not in use. A sweep
// cannot do that, because one that is in constant use is never idle.
//
// database/sql closes a connection that has outlived the pool's lifetime. So retire keeps the lifetime
// at the time since its own start, and restores the program's value before it returns.
func retire(ctx context.Context, pool *sql.DB) {
	if _, taken := retiring.LoadOrStore(pool, true); taken {
		return
	}
	defer retiring.Delete(pool)

	own, ok := lifetimeOf(pool)
	if !ok {
		return
	}

	began := time.Now()
	for ctx.Err() == nil {
		lifetime := max(minLifetime, time.Since(began))
		ownSuffices := own > 0 && own <= lifetime
		if ownSuffices || lifetime > retireTime {
			break
		}

		pool.SetConnMaxLifetime(lifetime)
		_ = backoff.Sleep(ctx, lifetimeStep)
		if found, _ := lifetimeOf(pool); found != lifetime {
			own = found // The program has set a new one.
		}
	}
	pool.SetConnMaxLifetime(own)
}

// lifetimeOf returns the argument of SetConnMaxLifetime, for which database/sql has no method. It
// returns false if a release of Go has changed the pool's fields.
func lifetimeOf(pool *sql.DB) (time.Duration, bool) {
	fields := reflect.ValueOf(pool).Elem()
	lock := fields.FieldByName("mu")
	lifetime := fields.FieldByName("maxLifetime")
	if !hasType[sync.Mutex](lock) || !hasType[time.Duration](lifetime) {
		return 0, false
	}

	mu := (*sync.Mutex)(lock.Addr().UnsafePointer())
	mu.Lock()
	defer mu.Unlock()
	return time.Duration(lifetime.Int()), true
}

func hasType[T any](v reflect.Value) bool { return v.IsValid() && v.Type() == reflect.TypeFor[T]() }

// A retirer runs one call of retire at a time.
type retirer struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (r *retirer) restart(ctx context.Context, pool *sql.DB) {
	r.stop()
	ctx, r.cancel = context.WithCancel(ctx)
	r.running.Go(func() { retire(ctx, pool) })
}

func (r *retirer) stop() {
	if r.cancel != nil {
		r.cancel()
	}
	r.running.Wait()
}
