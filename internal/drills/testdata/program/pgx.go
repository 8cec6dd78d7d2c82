package main

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/nines-go/nines/ha"
)

func init() { pools["pgxpool"] = (*program).openPgxpool }

func (p *program) openPgxpool(ctx context.Context, opts *ha.Options) {
	cfg := must(pgxpool.ParseConfig(p.DSN))
	cfg.MaxConns, cfg.MaxConnLifetime = int32(p.MaxConns), cmp.Or(p.Lifetime, cfg.MaxConnLifetime)
	p.db = stdlib.OpenDBFromPool(must(pgxpool.NewWithConfig(ctx, cfg)))
	p.app = must(ha.Open(ctx, p.db, clusterName, opts))
}
