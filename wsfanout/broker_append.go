package wsfanout

import (
	"context"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/relay"
)

// appenders are the goroutines that carry out appends. An append never waits for one, but it takes
// an idle one if there is any, and so needs neither a new stack nor a timer of its own.
type appenders struct {
	clock
	tasks   *taskGroup
	timeout time.Duration
	idle    chan appendJob // unbuffered; idle goroutines receive from it
}

// An appendJob is an append of a shard. The zero value ends the goroutine that receives it.
type appendJob struct {
	shard   *brokerShard
	request relay.Request
}

// startLocked runs a job. The caller holds the mutex of its shard.
func (as *appenders) startLocked(j appendJob) {
	select {
	case as.idle <- j:
	default:
		as.spawnLocked(j)
	}
}

// spawnLocked starts a goroutine for a job. The caller holds the mutex of the job's shard.
func (as *appenders) spawnLocked(j appendJob) {
	as.tasks.spawnLocked(func(ctx context.Context) {
		for next := j; next.shard != nil; {
			next = as.work(ctx, next)
		}
	})
}

// work runs j and the jobs that arrive within tickInterval under one timeout. It returns the first
// job that it has received but not run.
func (as *appenders) work(ctx context.Context, j appendJob) appendJob {
	began := as.now()
	timeout, cancel := context.WithTimeout(ctx, as.timeout)
	defer cancel()

	for {
		j.shard.call(timeout, &j.request)
		select {
		case j = <-as.idle:
		case <-ctx.Done():
			return appendJob{}
		}
		if j.shard == nil || as.now()-began > tickInterval {
			return j
		}
	}
}

// retire ends the idle goroutines.
func (as *appenders) retire() {
	for {
		select {
		case as.idle <- appendJob{}:
		default:
			return
		}
	}
}
