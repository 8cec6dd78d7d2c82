package main

import (
	"cmp"
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

func init() { pools["pgxpool"] = (*program).openPgxpool }

func (p *program) openPgxpool(ctx context.Context, source string, size int) *sql.DB {
	cfg := must(pgxpool.ParseConfig(source))
	cfg.MaxConns = int32(size)
	cfg.MaxConnLifetime = cmp.Or(p.Lifetime, cfg.MaxConnLifetime)
	pool := must(pgxpool.NewWithConfig(ctx, cfg))

	// The handle's own count would include the calls that wait for the pgxpool.
	p.stats = func() sql.DBStats { return sql.DBStats{InUse: int(pool.Stat().AcquiredConns())} }
	return stdlib.OpenDBFromPool(pool)
}
