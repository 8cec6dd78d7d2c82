package delivery

import (
	"context"
	"errors"
)

// ErrPostponed is returned by the outbox for a gap that it can fill only after it has relayed a
// backlog. The call is then repeated by the workers for such gaps.
var ErrPostponed = errors.New("the gap must wait for a backlog")

type postponeKey struct{}

// MayPostpone reports whether the FillFunc that was given ctx may return ErrPostponed.
func MayPostpone(ctx context.Context) bool { return ctx.Value(postponeKey{}) != nil }
