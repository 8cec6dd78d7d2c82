package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/cluster/ratelimit"
)

// openLimiter opens the counts of failed sign-ins. If their table cannot be created, as after an
// upgrade without DDL rights, this server keeps its own counts in memory and is amber.
func (s *Server) openLimiter(ctx context.Context) (err error) {
	s.limiter, err = ratelimit.Open(ctx, ratelimit.Config{DB: s.db.Master(), Logger: s.log})
	if err == nil || ctx.Err() != nil {
		return err
	}
	shared := err
	if s.ownCounts, err = sqlx.Open("sqlite", ":memory:"); err == nil {
		s.ownCounts.SetMaxOpenConns(1) // Each connection would be another database.
		s.limiter, err = ratelimit.Open(ctx, ratelimit.Config{DB: s.ownCounts, Logger: s.log})
	}
	if err != nil {
		return errors.Join(shared, err)
	}
	s.degrade("sign-in limits", fmt.Errorf("this server counts failed sign-ins alone: %w", shared),
		"run `chat schema up` as the owner of the tables, and restart this server")
	return nil
}
