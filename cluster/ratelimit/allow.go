package ratelimit

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// A Limit allows Max calls per Interval for one key. Limits with the same Key and Interval share
// their count, so begin the key with its purpose, as in "sign-in "+name. Those with a Max above 100
// are counted separately from the others, and so are those with a Burst.
type Limit struct {
	Key      string        // compared byte for byte
	Max      int           // at least 1
	Interval time.Duration // at least 10 ms
	// Cost is the number of calls that this one counts as, up to Max, or up to Burst if that is set.
	// The default is 1. A call is refused unless its whole cost fits.
	Cost int
	// Burst makes the limit a token bucket, as in golang.org/x/time/rate. The bucket holds Burst
	// tokens, is full at first, and gains Max tokens per Interval at an even pace. The time for one
	// token is rounded up to a nanosecond, so count bytes in larger units above a million a second.
	Burst int
}

const maxInterval = 10 * 365 * 24 * time.Hour

func (l Limit) validate() error {
	switch {
	case l.Max < 1:
		return fmt.Errorf("ratelimit: Limit.Max is %d: use at least 1", l.Max)
	case l.Interval < 10*time.Millisecond || l.Interval > maxInterval:
		return fmt.Errorf("ratelimit: Limit.Interval is %v: use 10ms to ten years, such as time.Minute", l.Interval)
	case l.Burst < 0 || time.Duration(l.Burst) > maxInterval/(rule{max: int64(l.Max), interval: l.Interval}).period():
		return fmt.Errorf("ratelimit: Limit.Burst is %d: use 0 for none, or as many calls as the limit regains within ten years", l.Burst)
	case l.Burst > 0 && (l.Cost < 0 || l.Cost > l.Burst):
		return fmt.Errorf("ratelimit: Limit.Cost is %d: use 1 to Limit.Burst (%d)", l.Cost, l.Burst)
	case l.Burst == 0 && (l.Cost < 0 || l.Cost > l.Max):
		return fmt.Errorf("ratelimit: Limit.Cost is %d: use 1 to Limit.Max (%d)", l.Cost, l.Max)
	}
	return nil
}

// A rule is a Limit with its key replaced by the primary key of its row.
type rule struct {
	name     [16]byte
	max      int64
	interval time.Duration
	burst    int64
}

// rule defines a stored format: nodes share a count only if they compute the same name.
func (l Limit) rule() rule {
	input := make([]byte, 0, 128)
	if l.Burst > 0 {
		input = append(input, "bucket"...) // No valid Interval begins with these bytes.
	}
	input = binary.BigEndian.AppendUint64(input, uint64(l.Interval))
	sum := sha256.Sum256(append(input, l.Key...))
	r := rule{[16]byte(sum[:16]), int64(l.Max), l.Interval, int64(l.Burst)}
	if r.slides() {
		r.name = [16]byte(sum[16:])
	}
	return r
}

// A call requests cost tokens of a rule. If pending is set, it belongs to an Attempt, and its
// tokens must be settled afterwards.
type call struct {
	rule
	cost    int64
	pending bool
}

func (l Limit) call(pending bool) call { return call{l.rule(), int64(cmp.Or(l.Cost, 1)), pending} }

// slides reports whether the rule's row lists its calls, instead of counting them in windows.
func (r rule) slides() bool { return r.max <= maxSliding && !r.isBucket() }

// Result is the decision on one call.
type Result struct {
	Allowed bool
	// RetryAfter is the time until the limit allows another call. It is 0 for an allowed call. It is
	// only the earliest possible time if attempts are in flight, or if calls differ in their Cost.
	RetryAfter time.Duration
}

// Allow counts one call against the limit, or refuses it. A refused call does not count. Allow
// returns an error, and a Result that is not allowed, only if the limit is invalid or if ctx ends
// while it waits for the database.
//
// Do not call it while holding a transaction on SQLite or the last connection of the pool. Its
// statement would wait for that, and time out.
func (l *Limiter) Allow(ctx context.Context, limit Limit) (Result, error) {
	if err := limit.validate(); err != nil {
		return Result{}, err
	}

	t, wait, err := l.take(ctx, limit.call(false))
	if err != nil {
		return Result{}, err
	}
	return l.count(wait, t.source == fromNode), nil
}

// Attempt limits failures, such as wrong passwords. If all the limits allow another call, it runs
// try. The call counts against each of them, unless try returns true. If any limit refuses, try
// does not run and nothing is counted. Result.Allowed reports whether try ran.
//
// Attempt returns the errors of Allow. It also returns one, and does not run try, if the database
// does not count the call within Config.Timeout, as in an outage or while the pool is full.
//
// The call is counted before try runs and uncounted afterwards, so concurrent attempts cannot
// exceed a limit. Attempt takes no batches, and costs two statements per limit. A node that is
// refused while attempts are in flight on other nodes asks again after 50 ms, and then at doubling
// intervals until they have ended. With a Burst, it asks again after a second.
func (l *Limiter) Attempt(ctx context.Context, try func() (ok bool), limits ...Limit) (Result, error) {
	if len(limits) == 0 || try == nil {
		return Result{}, errors.New("ratelimit: Attempt needs a function and at least one Limit")
	}

	calls := make([]call, len(limits))
	for i, limit := range limits {
		if err := limit.validate(); err != nil {
			return Result{}, err
		}
		calls[i] = limit.call(true)
	}

	// A refusal that this node already knows of saves the statements that would take the other
	// limits' tokens and return them.
	resets := l.resets.seen.Load()
	if wait := l.memory.refusal(calls, resets); wait > 0 && !l.resets.since(ctx, resets) {
		return l.count(wait, false), nil
	}

	var tokens []token
	failed := false
	defer func() {
		for _, t := range tokens {
			l.settle(t, failed)
		}
	}()

	for _, c := range calls {
		t, wait, err := l.take(ctx, c)
		if err != nil {
			return Result{}, err
		}
		if wait > 0 {
			return l.count(wait, false), nil
		}
		tokens = append(tokens, t)

		// The node's own count lacks the failures on other nodes.
		if t.source == fromNode {
			return Result{}, fmt.Errorf("ratelimit: the attempt cannot be counted, so try again later; "+
				"if the database is only slow, raise Config.Timeout: %w", l.db.lastFailure())
		}
	}

	result := l.count(0, false)
	failed = true // if try panics
	failed = !try()
	return result, nil
}

// count records a decision in the statistics, and returns it. The call is allowed if wait is 0.
// alone says that the database has not counted it.
func (l *Limiter) count(wait time.Duration, alone bool) Result {
	if wait > 0 {
		l.refused.Add(1)
		return Result{RetryAfter: wait}
	}

	l.allowed.Add(1)
	if alone {
		l.alone.Add(1)
	}
	return Result{Allowed: true}
}

// take returns a token, or how long the rule refuses calls. A pending token must be settled. For
// each rule but a bucket, only one call at a time queries the database, and the others wait for it.
func (l *Limiter) take(ctx context.Context, c call) (token, time.Duration, error) {
	for {
		resets := l.resets.seen.Load()
		switch d := l.memory.decide(c, resets, l.db.usable); {
		case d.batch > 0:
			return l.fetch(ctx, d.entry, c, d.batch, resets)
		case d.wait > 0 && l.resets.since(ctx, resets):
			// A Reset may have ended the refusal, so decide again.
		case d.inFlight == nil:
			return d.token, d.wait, nil
		default:
			select {
			case <-d.inFlight:
			case <-ctx.Done():
				return token{}, 0, fmt.Errorf("ratelimit: %w", ctx.Err())
			}
		}
	}
}

// fetch requests a batch from the database. A statement that has been sent outlives ctx, so that a
// client that disconnects neither looks like an outage nor loses a token.
func (l *Limiter) fetch(ctx context.Context, e *entry, c call, batch int64, resets uint64) (token, time.Duration, error) {
	decided := make(chan decision)
	go func() {
		g, err := l.db.take(ctx, c, batch)
		if errors.Is(err, errAbandoned) {
			l.memory.abandon(e, c)
			return
		}

		d := l.memory.record(e, c, g, err == nil, resets)
		select {
		case decided <- d:
		case <-ctx.Done():
			// The caller has left, so its token is unused. That of a window stays counted in the
			// database unless it is pending, and goes to this node's next call. Any other is returned.
			if d.wait == 0 && (c.pending || c.slides() || c.isBucket()) {
				l.settle(d.token, false)
			} else if d.wait == 0 {
				l.memory.giveBack(d.token)
			}
		}
	}()

	select {
	case d := <-decided:
		return d.token, d.wait, nil
	case <-ctx.Done():
		return token{}, 0, fmt.Errorf("ratelimit: %w", ctx.Err())
	}
}

// settle ends a pending token, which stays counted if keep is true.
func (l *Limiter) settle(t token, keep bool) {
	if t.source == fromDatabase {
		l.db.settle(t, t.sharedEnd-l.memory.now(), keep)
	}
	l.memory.settle(t, keep)
}
