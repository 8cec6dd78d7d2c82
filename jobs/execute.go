package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

var (
	errTimeout     = errors.New("timed out")
	errGoexit      = errors.New("the worker ended its goroutine (runtime.Goexit)")
	errUncommitted = errors.New("CompleteTx was called, and its transaction was not committed")
)

// execute runs one attempt and hands its result to the finisher. All of the application's code for
// the attempt runs here, under guard. That includes the methods of its error.
func (r *Runner) execute(ctx context.Context, e *execution) {
	if d := e.w.opts.Timeout; d > 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeoutCause(ctx, d, e.w.timeout)
		defer stop()
	}
	res := result{e: e}
	defer func() { // deferred, because any of that code may call runtime.Goexit
		if res.outcome == "" {
			res.err = cmp.Or(res.err, errGoexit)
			res.fail()
		}
		r.done(res)
	}()
	err := errGoexit
	defer func() {
		res.took = time.Since(e.began)
		if failure := guard(func() error { res.judge(err, context.Cause(ctx)); return nil }); failure != nil {
			res.err = fmt.Errorf("the worker returned a broken error of type %T: %w", err, failure)
		}
	}()
	err = guard(func() error { return e.work(ctx) })
}

func (e *execution) work(ctx context.Context) error {
	if err := e.r.enabled(ctx, e); err != nil {
		return err
	}
	return e.aroundWorker(ctx)
}

// judge sets the result from the worker's error and the cause of its context. It keeps only the
// text of the error.
func (res *result) judge(err, cause error) {
	if err == nil {
		if !res.e.completing.Load() {
			res.outcome = store.OutSucceeded
			return
		}
		err, cause = errUncommitted, nil // the finisher drops this result if it was
	}
	res.err = errors.New(err.Error())
	var v *verdict
	var later *snooze
	switch {
	case errors.Is(cause, ErrCancelled):
		res.outcome = store.OutCancelled
	case errors.Is(err, errDisabled):
		res.outcome, res.err = store.OutSkipped, errDisabled
	case errors.As(err, &later):
		res.outcome, res.pause, res.err = store.OutSnoozed, later.pause, nil
	case cause != nil && !errors.Is(cause, errTimeout):
		res.outcome = store.OutPending // after a shutdown, a hard stop or the loss of the lease
	case errors.As(err, &v):
		res.outcome, res.err = v.outcome, errors.New(v.Error())
	case err == errUncommitted:
		res.fail()
	default:
		if cause != nil {
			err, res.err = errors.Join(cause, err), fmt.Errorf("%w: %w", cause, res.err)
		}
		res.fail()
		res.applyPolicy(err)
	}
}

// guard calls fn and turns a panic into an error with the stack.
func guard(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %s\n%s", describe(p), debug.Stack())
		}
	}()
	return fn()
}

// describe formats a panic's value. Package fmt recovers from a panic in the value's methods, but
// not from a second one while it prints the first.
func describe(value any) (text string) {
	defer func() {
		if recover() != nil {
			text = fmt.Sprintf("a %T that cannot be printed", value)
		}
	}()
	return fmt.Sprint(value)
}

// growStack gives a new goroutine the 8 KiB of stack that any attempt needs. The runtime would
// otherwise copy the stack twice, deep inside other calls, which is a quarter of a short job's cost.
//
//go:noinline
func growStack() {
	var frame [5 << 10]byte
	runtime.KeepAlive(&frame)
}
