// Package connbudget counts the connections that the library keeps checked out of each pool, so
// that electors, mutexes and job runners together never take the application's last one.
package connbudget

import (
	"database/sql"
	"fmt"
	"reflect"
	"sync"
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

// Size returns the most connections that db opens, or 0 if that is unlimited or unknown.
func Size(db any) int {
	switch db := db.(type) {
	case interface{ MaxOpenConns() int }:
		return db.MaxOpenConns()
	case interface{ Stats() sql.DBStats }:
		return db.Stats().MaxOpenConnections
	}
	return 0
}

// Reserve records that the caller keeps one connection of db until it calls release. It fails if
// that would leave no connection for other work. It does not open a connection.
func Reserve(db any) (release func(), err error) {
	key, size := Key(db), Size(db)
	mu.Lock()
	defer mu.Unlock()
	if n := reserved[key] + 1; size > 0 && n >= size {
		return nil, fmt.Errorf("the connection pool is too small: MaxOpenConns is %d, and reserving "+
			"%d for leases and heartbeats would leave no connection for queries", size, n)
	}
	reserved[key]++
	return sync.OnceFunc(func() {
		mu.Lock()
		defer mu.Unlock()
		if reserved[key]--; reserved[key] == 0 {
			delete(reserved, key)
		}
	}), nil
}
