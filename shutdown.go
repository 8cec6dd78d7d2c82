package nines

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Each of the library's services stops in the step that is named after its Role. These steps stop
// the servers and all other parts.
const (
	stepServer = "HTTP server"
	stepOwn    = "own parts"
)

// A step is the tasks of a shutdown that share a deadline.
type step struct {
	name    string
	reserve time.Duration // what earlier steps must leave for this one
	tasks   []task
}

// A task is one call that stops or closes a part.
type task struct {
	name string
	call func(context.Context) error
}

// A plan is the steps of a shutdown, in order. Each depends only on later ones.
type plan []step

// newPlan returns the steps for stopping parts within the given time.
func newPlan(parts []*part, total time.Duration) plan {
	percent := total / 100
	steps := plan{
		{name: stepServer, reserve: 5 * percent},
		{name: stepOwn, reserve: 5 * percent},
		{name: "jobs", reserve: 4 * percent},
		{name: "outbox", reserve: percent},
		{name: "sockets", reserve: 2 * percent},
		{name: "leader", reserve: 2 * percent},
		{name: "files", reserve: percent},
		{name: "configuration", reserve: percent},
		{name: "cluster", reserve: 6 * percent},
		{name: "closing parts", reserve: 3 * percent},
	}
	find := func(name string) *step {
		if i := slices.IndexFunc(steps, func(s step) bool { return s.name == name }); i >= 0 {
			return &steps[i]
		}
		return nil
	}
	own, last := find(stepOwn), &steps[len(steps)-1]
	for _, p := range parts {
		if p.done != nil {
			s := cmp.Or(find(p.name), own)
			s.tasks = append(s.tasks, task{p.name, p.stop})
		}
		if p.close != nil {
			last.tasks = append(last.tasks, task{p.name, p.close})
		}
	}
	return slices.DeleteFunc(steps, func(s step) bool { return s.tasks == nil })
}

// allowance returns how long the work that precedes p may take if p must be done by deadline.
func (p plan) allowance(deadline time.Time) time.Duration {
	left, reserved := time.Until(deadline), time.Duration(0)
	for _, s := range p {
		reserved += s.reserve
	}
	// The lower bound gives a step its chance after the process has been stalled.
	return max(min(left/3*2, left-reserved), left/10)
}

// run takes the steps and reports the tasks that fail or do not finish in time.
func (p plan) run(ctx context.Context, deadline time.Time, fail func(error)) {
	for i, s := range p {
		limit := p[i+1:].allowance(deadline)
		ordered := limit / 4
		if s.name == stepServer {
			ordered = 0 // a server must not accept requests while another finishes its own
		}
		runTasks(ctx, s.tasks, ordered, limit, fail)
	}
}

// runTasks calls the tasks one after another until ordered has passed, and then all remaining ones
// at once. Quick tasks thus keep their order, and slow ones do not use up each other's time. It
// returns after at most limit, even if a task ignores its context.
func runTasks(ctx context.Context, tasks []task, ordered, limit time.Duration, fail func(error)) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	inOrder, cancelOrder := context.WithTimeout(ctx, ordered)
	defer cancelOrder()
	var waiters sync.WaitGroup
	for _, t := range tasks {
		result, finished := make(chan error, 1), make(chan struct{})
		go func() { result <- t.call(ctx) }() // abandoned if it outlasts ctx
		waiters.Go(func() {
			defer close(finished)
			var err error
			select {
			case err = <-result:
			case <-ctx.Done():
				err = ctx.Err()
			}
			if err != nil {
				fail(fmt.Errorf("nines: stop %s: %w", t.name, err))
			}
		})
		select {
		case <-finished:
		case <-inOrder.Done():
		}
	}
	waiters.Wait()
}
