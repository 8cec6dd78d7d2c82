package redisbroker

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
)

// Where scripts may not call INFO, the client reads it and passes it in. A check afterwards would
// be too late: with an outdated ID, the script has already published a position for the second time.
// So one connection watches a key, the fence, reads INFO, and runs the script in a transaction. If
// that runs, the server has lost nothing since it reported, as a master, the ID:
//
//   - A restart ends the connection, and a Tx does not open another.
//   - A full synchronization, or a move of the slot, removes the fence, which aborts the transaction.
//
// Any other change of the ID keeps all entries, and the next call reacts to it.
const createFence = "#!lua flags=allow-oom\nredis.call('SET', KEYS[1], '', 'NX', 'PX', 60000) return 1"

// infoFields matches what log.lua needs.
var infoFields = regexp.MustCompile(`\n(master_replid2?|run_id|total_net_repl_input_bytes):\w+\r`)

// transact is like pipeline, with a transaction for each call. The calls hold all errors.
func (b *batcher) transact(ctx context.Context, key queueKey, batch []*request, perCall int) []redis.Cmder {
	calls := make([]redis.Cmder, len(batch)/perCall)
	slots := make(chan struct{}, max(1, key.master.Options().PoolSize/4)) // The pool is shared.

	var wg sync.WaitGroup
	for i := range calls {
		call := redis.NewCmd(ctx)
		group := batch[i*perCall:][:perCall]
		calls[i] = call

		slots <- struct{}{}
		wg.Go(func() {
			var err error = redis.Nil // An aborted transaction is repeated, since fences expire.
			for errors.Is(err, redis.Nil) {
				err = key.master.Watch(ctx, func(tx *redis.Tx) error { return b.callFenced(ctx, tx.Pipeline(), key.op, group, call) })
			}
			call.SetErr(err)
			<-slots
		})
	}
	wg.Wait()
	return calls
}

// callFenced runs one call of the script behind a fence, as createFence describes. It returns
// redis.Nil if the transaction was aborted.
func (b *batcher) callFenced(ctx context.Context, pipe redis.Pipeliner, op *operation, group []*request, call *redis.Cmd) error {
	fence := group[0].keys[0].(string) + "!"
	pipe.Eval(ctx, createFence, []string{fence})
	pipe.Do(ctx, "watch", fence)
	pipe.Eval(ctx, createFence, []string{fence}) // This aborts the transaction if the fence was gone.
	info := pipe.Info(ctx, "server", "stats", "replication")
	if _, err := pipe.Exec(ctx); err != nil {
		return err
	} else if !strings.Contains(info.Val(), "role:master") {
		return errors.New("INFO does not report a master")
	}

	pipe.Do(ctx, "multi")
	pipe.Do(ctx, b.command(op, group, "\n"+strings.Join(infoFields.FindAllString(info.Val(), -1), ""))...)
	exec := pipe.Do(ctx, "exec")
	confirmed := b.awaitReplicas(ctx, pipe, op)
	_, err := pipe.Exec(ctx)

	reply, _ := element[any](exec.Val(), 0)
	call.SetVal(reply)
	failure, _ := reply.(error)
	return cmp.Or(failure, err, confirmed())
}
