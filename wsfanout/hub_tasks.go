package wsfanout

import (
	"context"
	"sync"
)

// A taskGroup runs the goroutines that Run waits for, apart from those of sockets.
type taskGroup struct {
	mu  *protocolLock
	ctx context.Context // the context of Run, or nil before Run; set once, under mu
	wg  sync.WaitGroup
}

// spawn runs fn on a new goroutine with the context of Run. It returns false and does nothing if
// Run has not begun or that context has ended.
func (g *taskGroup) spawn(fn func(ctx context.Context)) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.spawnLocked(fn)
}

// spawnLocked is spawn for the holder of at least one shard of the protocol lock.
func (g *taskGroup) spawnLocked(fn func(ctx context.Context)) bool {
	ctx := g.ctx
	if ctx == nil || ctx.Err() != nil {
		return false
	}
	g.wg.Go(func() { fn(ctx) })
	return true
}
