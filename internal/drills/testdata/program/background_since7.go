package main

import (
	"context"

	"github.com/nines-go/nines/ha"
)

func init() { options = append(options, (*program).useBackgroundPool) }

func (p *program) useBackgroundPool(ctx context.Context, opts *ha.Options) {
	switch {
	case p.BackgroundConns == 0:
	case p.Pool == "router":
		p.background = p.openRouter(ctx, p.BackgroundConns, nil).Master().DB()
	default:
		p.background = pools[p.Pool](p, ctx, p.BackgroundConns)
	}
	opts.BackgroundDB = p.background
}
