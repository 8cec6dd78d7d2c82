package election

import "context"

// Lead waits until this process leads and no previous leader can still be active, then calls fn on
// the caller's goroutine. With Config.DB, the context of fn ends before another process can enter
// Lead. fn must return when its context ends. Lead calls it again when this process may next do
// unfenced work, which can be in the same term. The requests of Proxy and Forward do not wait for
// fn, so reload their state in [Elector.BeforeLead].
//
// If fn returns while this process still leads, Lead returns its result. Otherwise Lead returns
// only with the error of ctx or with ErrClosed.
//
// After a graceful handover, the new leader enters Lead at once, unless the old leader's fn did not
// return in time or that leader was itself still waiting to enter Lead. In those cases it waits as
// after a crash. After a crash it waits until the previous lease has expired, which takes up to a
// TTL.
func (e *Elector) Lead(ctx context.Context, fn func(ctx context.Context, term uint64) error) error {
	return e.lead(ctx, fn, true)
}

// LeadFenced is like Lead, but calls fn as soon as a term is granted, which after a crash is up to
// a TTL earlier. The previous leader may still be active, so every effect of fn must go through
// Fence or Commit.
func (e *Elector) LeadFenced(ctx context.Context, fn func(ctx context.Context, term uint64) error) error {
	return e.lead(ctx, fn, false)
}

// lead implements Lead and LeadFenced. It calls fn again whenever a work period has ended under it.
func (e *Elector) lead(ctx context.Context, fn func(ctx context.Context, term uint64) error, unfenced bool) error {
	defer e.life.WarnIfNotRun(e.cfg.Logger, "elector")()
	for {
		period, leave, err := e.enterPeriod(ctx, unfenced, unfenced)
		if err != nil {
			return err
		}

		err, ended := e.runInPeriod(ctx, period, unfenced, leave, fn)
		switch {
		case !ended:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		}
	}
}

// runInPeriod calls fn with a context that ends with period, and then calls leave. ended reports
// whether period had ended when fn returned.
func (e *Elector) runInPeriod(ctx context.Context, period *workPeriod, unfenced bool, leave func(), fn func(ctx context.Context, term uint64) error) (err error, ended bool) {
	defer leave()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(period.ctx, func() { cancel(context.Cause(period.ctx)) })()

	watched := leadContext{ctx, func() {
		held := e.validLease()
		holdsTerm := held != nil && held.term == period.term
		if !holdsTerm || (unfenced && !held.unfenced) {
			period.cancel(ErrNotLeader)
			cancel(context.Cause(period.ctx))
		}
	}}
	err = fn(watched, period.term)
	return err, period.ctx.Err() != nil
}

// leadContext is a context that checks the lease's validity whenever it is consulted. A process
// that resumes after a stall therefore finds it cancelled even before the expiry timer has fired.
type leadContext struct {
	context.Context
	check func()
}

// Done checks the lease and then returns the context's channel.
func (c leadContext) Done() <-chan struct{} {
	c.check()
	return c.Context.Done()
}

// Err checks the lease and then returns the context's error.
func (c leadContext) Err() error {
	c.check()
	return c.Context.Err()
}

// expire ends the work periods when the lease's validity has ended. It runs on a timer, so it does
// not depend on the protocol loop.
func (e *Elector) expire() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.done || e.fenced == nil || e.validLease() != nil {
		return
	}

	e.endPeriodsLocked(ErrNotLeader)
	e.stats.TermsLost++
	if s := e.state; s.Leading {
		e.setStateLocked(s.lapsed())
	}
	e.broadcastLocked()
	e.wake()
}

// periodActive reports whether work may start in period, which may be nil. It checks the clock,
// because after a stall the loop and the expiry timer may not have ended the period yet.
func (e *Elector) periodActive(period *workPeriod) bool {
	held := e.validLease()
	return period != nil && period.ctx.Err() == nil && held != nil && held.term == period.term
}

// enterPeriod waits for a fenced or an unfenced work period, and with prepared also for the
// functions of BeforeLead. The caller must call leave when its work has returned. Until then,
// unfenced work is counted in running, which delays a clean release of the lease.
func (e *Elector) enterPeriod(ctx context.Context, unfenced, prepared bool) (period *workPeriod, leave func(), err error) {
	for {
		e.mu.Lock()
		period = e.fenced
		if unfenced {
			period = e.unfenced
		}
		if period != nil && !e.periodActive(period) {
			period.cancel(ErrNotLeader) // the loop replaces or removes it, and broadcasts
			period = nil
		}
		if prepared && !e.preparedLocked(period) {
			period = nil
		}

		changed := e.changed
		done := e.done
		if period != nil && unfenced {
			e.running++
		}
		e.mu.Unlock()

		switch {
		case period != nil && unfenced:
			return period, e.leaveUnfenced, nil
		case period != nil:
			return period, func() {}, nil
		case done || e.life.Closed():
			return nil, nil, ErrClosed
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		case <-e.life.Stopping():
			return nil, nil, ErrClosed
		}
	}
}

func (e *Elector) leaveUnfenced() {
	e.mu.Lock()
	e.running--
	e.mu.Unlock()
	e.wake()
}
