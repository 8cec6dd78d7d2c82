package cache

import "context"

// Ask is the part of InvalidateAll that waits for one member.
func (c *Cache[V]) Ask(ctx context.Context, id string) error {
	return c.inv.view.requestMember(ctx, id, invalidation{all: true}.encode())
}

// ErrFailed says that a member was skipped because it has failed.
var ErrFailed = errFailed
