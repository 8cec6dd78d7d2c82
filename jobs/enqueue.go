package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/nines-go/nines/jobs/internal/store"
)

// EnqueueOptions say where and when a job runs. The zero value is a job of queue "default" that runs as soon as it can.
type EnqueueOptions struct {
	// Queue is the lane; "" is "default".
	Queue string
	// Priority orders the jobs of a queue: lower ones first, 0 in the middle; -1,000,000 to 1,000,000.
	Priority int
	// RunAt is when it may run at the earliest, by the database's clock, from 1970 to 2200; zero is now.
	RunAt time.Time
	// UniqueKey makes a second job of the same kind and key ErrDuplicate while the first has not finished; at most 128 bytes.
	UniqueKey string
	// MaxAttempts comes before the worker's; 0 leaves it to the worker.
	MaxAttempts int
	// LimitKey: of the jobs of one kind with the same LimitKey, in whatever queue, at most LimitMax run at once on all nodes together; at most
	// 128 bytes. One that has been let through and waits for a free worker counts as running.
	LimitKey string
	// LimitMax is the limit of LimitKey, 1 to 1,000,000; 0 is 1. Jobs of one key with different limits each heed their own.
	LimitMax int
	// OrderKey makes the jobs with this key, of any kind and queue, run one at a time in the order in
	// which they were enqueued. A job holds up the later ones while it waits for its RunAt, its
	// dependencies or a retry. The next one starts when it has ended, whatever the outcome. The key
	// has at most 128 bytes.
	OrderKey string
	// After makes the job wait until other jobs have succeeded; see [After].
	After Dependencies
}

// Before and after these a RunAt is a mistake: an unset column, seconds taken for milliseconds. Microseconds beyond them do not fit into a Duration.
var (
	firstRunAt = time.Date(1970, 1, 2, 0, 0, 0, 0, time.UTC)
	lastRunAt  = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
)

// insertion is a job to be inserted.
type insertion struct {
	kind, args string
	opts       EnqueueOptions
}

func prepare(args Args, opts *EnqueueOptions) (insertion, error) {
	in := insertion{}
	if opts != nil {
		in.opts = *opts
	}
	if isNil(args) {
		return in, errors.New("jobs: args are nil: give a value that has a Kind")
	}
	in.kind = args.Kind()
	var faults []error
	bad := func(format string, a ...any) { faults = append(faults, fmt.Errorf("jobs: "+format, a...)) }
	if err := validName(in.kind); err != nil {
		bad("kind %q of %T: %w", in.kind, args, err)
	}
	text, err := json.Marshal(args)
	if err != nil {
		bad("args of kind %q: %w", in.kind, err)
	}
	if len(text) > maxArgs {
		bad("args of kind %q have %d bytes: use at most %d, and keep large data elsewhere", in.kind, len(text), maxArgs)
	}
	if !utf8.Valid(text) {
		bad("args of kind %q are not valid UTF-8: encode binary data, as []byte does", in.kind)
	}
	in.args = string(text)
	if in.opts.Queue == "" {
		in.opts.Queue = defaultQueue
	} else if err := validName(in.opts.Queue); err != nil {
		bad("EnqueueOptions.Queue %q: %w", in.opts.Queue, err)
	}
	if at := in.opts.RunAt; !at.IsZero() && (at.Before(firstRunAt) || at.After(lastRunAt)) {
		bad("EnqueueOptions.RunAt is %v: use a time from 1970 to 2200, or the zero time for now", at)
	}
	if p := in.opts.Priority; p < -1_000_000 || p > 1_000_000 {
		bad("EnqueueOptions.Priority is %d: use -1,000,000 to 1,000,000", p)
	}
	for _, k := range []struct{ field, key string }{{"UniqueKey", in.opts.UniqueKey}, {"LimitKey", in.opts.LimitKey}, {"OrderKey", in.opts.OrderKey}} {
		if len(k.key) > maxName || cutText(k.key, maxName) != k.key {
			bad("EnqueueOptions.%s %q: use at most %d bytes of text, or its hash", k.field, k.key, maxName)
		}
	}
	if err := in.opts.After.validate(); err != nil {
		bad("EnqueueOptions.After %w", err)
	}
	if n := in.opts.MaxAttempts; n < 0 || n > maxCount {
		bad("EnqueueOptions.MaxAttempts is %d: use 1 to 1,000,000, or 0 for the worker's", n)
	}
	switch n := in.opts.LimitMax; {
	case n < 0 || n > maxCount:
		bad("EnqueueOptions.LimitMax is %d: use 1 to 1,000,000, or 0 for 1", n)
	case n > 0 && in.opts.LimitKey == "":
		bad("EnqueueOptions.LimitMax is %d without LimitKey: name what it limits", n)
	case in.opts.LimitKey != "":
		in.opts.LimitMax = max(n, 1)
	}
	return in, errors.Join(faults...)
}

func (in insertion) row() store.NewJob {
	o := in.opts
	j := store.NewJob{
		Kind: in.kind, Args: in.args, Queue: o.Queue, UniqueKey: o.UniqueKey, LimitKey: o.LimitKey,
		Priority: o.Priority, MaxAttempts: o.MaxAttempts, LimitMax: o.LimitMax,
		OrderKey: o.OrderKey, After: o.After.list(),
	}
	if !o.RunAt.IsZero() {
		j.RunUS = o.RunAt.UnixMicro()
	}
	return j
}

// Enqueue inserts a job and returns its id. ErrDuplicate comes with the id of the live one. When the connection ends before the database has
// answered the error is ErrUnknownOutcome: the job may be there. It may be called before Run.
func (r *Runner) Enqueue(ctx context.Context, args Args, opts *EnqueueOptions) (id int64, err error) {
	if err := r.ensure(ctx); err != nil {
		return 0, err
	}
	in, err := prepare(args, opts)
	if err != nil {
		return 0, err
	}
	err = r.store.Once(ctx, func(s *store.Store) (err error) {
		id, err = s.Insert(ctx, in.row())
		return err
	})
	switch {
	case err == nil:
		r.enqueued(ctx, in)
	case errors.Is(err, ErrDuplicate):
		return id, ErrDuplicate
	default:
		return 0, fmt.Errorf("jobs: enqueue %q: %w", in.kind, err)
	}
	return id, nil
}

// enqueued wakes the nodes that may run a new job.
func (r *Runner) enqueued(ctx context.Context, in insertion) {
	switch o := in.opts; {
	case o.After != Dependencies{} || !o.RunAt.IsZero():
	case o.OrderKey != "":
		if r.admit(ctx, nil, []string{o.OrderKey}) == nil {
			return
		}
	case o.LimitKey != "":
		if r.admit(ctx, []store.LimitKey{{Kind: in.kind, Key: o.LimitKey}}, nil) == nil {
			return
		}
	default:
		r.wake(topicWake)
		return
	}
	r.wake(topicDue)
}

// EnqueueTx inserts a job in the caller's transaction: it exists if that commits. A database or connection is refused without a query.
// The tables must be there: Run has been at work, or any other method.
func (r *Runner) EnqueueTx(ctx context.Context, tx Tx, args Args, opts *EnqueueOptions) (id int64, err error) {
	if r.life.Closed() {
		return 0, ErrClosed
	}
	if err := checkTx(tx); err != nil {
		return 0, err
	}
	in, err := prepare(args, opts)
	if err != nil {
		return 0, err
	}
	id, err = r.store.With(tx).Insert(ctx, in.row())
	switch {
	case err == nil:
		r.wakeLater()
	case !errors.Is(err, ErrDuplicate):
		err = fmt.Errorf("jobs: enqueue %q: %w", in.kind, err)
	}
	return id, err
}

// EnqueueMany inserts jobs in one transaction, all or none, and returns how many. A unique key can name one job only: it is refused with
// more.
func (r *Runner) EnqueueMany(ctx context.Context, args []Args, opts *EnqueueOptions) (n int, err error) {
	if err := r.ensure(ctx); err != nil {
		return 0, err
	}
	if len(args) == 0 {
		return 0, nil
	}
	if opts != nil && opts.UniqueKey != "" {
		return 0, fmt.Errorf("jobs: EnqueueOptions.UniqueKey is %q for %d jobs: use Enqueue for each", opts.UniqueKey, len(args))
	}
	ins := make([]insertion, len(args))
	for i, a := range args {
		if ins[i], err = prepare(a, opts); err != nil {
			return 0, fmt.Errorf("jobs: number %d: %w", i, err)
		}
	}
	rows := make([]store.NewJob, len(ins))
	for i, in := range ins {
		rows[i] = in.row()
	}
	err = r.store.InTx(ctx, func(tx *store.Store) error { return tx.InsertMany(ctx, rows) })
	if err != nil {
		return 0, fmt.Errorf("jobs: enqueue %d jobs: %w", len(ins), err)
	}
	kinds := map[string]bool{}
	for _, in := range ins {
		if !kinds[in.kind] {
			r.enqueued(ctx, in)
		}
		kinds[in.kind] = true
	}
	return len(ins), nil
}
