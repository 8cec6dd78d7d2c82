// Package connbudget counts the connections that the library keeps checked out of each pool, so
// that electors, mutexes and job runners together never take the application's last one.
package connbudget

import (
	"context"
	"database/sql"
	"fmt"
	"reflect"
	"sync"
	"time"
)

var (
	mu       sync.Mutex
	reserved = map[any]int{} // by Key; pools without reservations have no entry
)

// Key returns a map key that identifies the pool behind db. Handles that embed the same *sql.DB
// have the same key. If db cannot be compared, each call returns a new key.
func Key(db any) any {
	v := reflect.ValueOf(db)
	if s := reflect.Indirect(v); s.Kind() == reflect.Struct {
		if f, ok := s.Type().FieldByName("DB"); ok && f.Anonymous && len(f.Index) == 1 {
			if pool, ok := reflect.TypeAssert[*sql.DB](s.Field(f.Index[0])); ok {
				return pool
			}
		}
	}
	if v.Comparable() {
		return db
	}
	return new(int)
}

// Size returns the most connections that db opens, or 0 if that is unlimited or unknown. For a
// pool that hides its limit, it returns the number that Measure has found.
func Size(db any) int {
	stated, measured := statedSize(db), measuredSize(Key(db))
	if measured > 0 && (stated == 0 || measured < stated) {
		return measured
	}
	return stated
}

func statedSize(db any) int {
	switch db := db.(type) {
	case interface{ MaxOpenConns() int }:
		return db.MaxOpenConns()
	case interface{ Stats() sql.DBStats }:
		return db.Stats().MaxOpenConnections
	}
	return 0
}

// Reserve records that the caller keeps one connection of db until it calls release. It fails if
// that would leave no connection for other work. It calls Measure, and otherwise opens none.
func Reserve(db any) (release func(), err error) {
	key := Key(db)
	for {
		mu.Lock()
		want := max(ample, reserved[key]+2)
		mu.Unlock()
		if !measure(context.Background(), db, want) {
			break
		}
	}
	stated := statedSize(db)
	mu.Lock()
	defer mu.Unlock()
	switch n, h := reserved[key]+1, hiddenLimitLocked(key); {
	case stated > 0 && n >= stated:
		return nil, fmt.Errorf("the connection pool is too small: MaxOpenConns is %d, and reserving "+
			"%d for leases and heartbeats would leave no connection for queries", stated, n)
	case h.size > 0 && n+h.setAside(stated) >= h.size:
		if h.running == nil && time.Now().After(h.retryAt) {
			h.startLocked(key.(*sql.DB), max(ample, n+1))
		}
		return nil, fmt.Errorf("the connection pool is too small: it gave only %d connections at once, "+
			"which leaves too few for both heartbeats and queries; for a pgxpool, raise pool_max_conns", h.size)
	}
	return addLocked(key, func() {}), nil
}

// addLocked counts a reservation. Its release calls undoLocked.
func addLocked(key any, undoLocked func()) (release func()) {
	reserved[key]++
	return sync.OnceFunc(func() {
		mu.Lock()
		defer mu.Unlock()
		undoLocked()
		if reserved[key]--; reserved[key] == 0 {
			delete(reserved, key)
		}
	})
}
