package jobs

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// Filter selects the jobs that match all of its non-zero fields.
type Filter struct {
	// IDs selects jobs by ID. An empty slice that is not nil selects none.
	IDs []int64
	// Kind, Queue, Schedule and Node are as in Info.
	Kind, Queue, Schedule, Node string
	// UniqueKey and LimitKey are as in EnqueueOptions.
	UniqueKey, LimitKey string
	// States selects jobs whose Info.State is any of these; see [StatePending].
	States []string
	// Before selects jobs with a lower ID. Set it to the last ID of a page to get the next page.
	Before int64
	// Limit is the maximum number of jobs, or 0 for no limit.
	Limit int
	// OrderKey is as in EnqueueOptions.
	OrderKey string
	// MinID selects jobs whose ID is at least this. With Before, it bounds how many rows a filter
	// that has no index must read.
	MinID int64
	// Tenant is as in EnqueueOptions.
	Tenant string
	// Batch selects the members of a batch.
	Batch int64
}

// Info describes a job.
type Info struct {
	// ID identifies the job across its attempts. Later jobs have higher IDs.
	ID int64
	// Kind is the result of Args.Kind. Queue and Priority are as in EnqueueOptions.
	Kind, Queue string
	Priority    int
	// State is one of the State constants, such as [StatePending] or [StateSucceeded].
	State string
	// Attempt is the number of attempts that count so far. MaxAttempts is as in EnqueueOptions.
	Attempt, MaxAttempts int
	// Node is the cluster ID of the node that runs it or ran it last; "" without a cluster.
	Node string
	// Schedule and Slot are the name and the due time of a scheduled job. RunNow leaves Slot zero.
	Schedule string
	Slot     time.Time
	// UniqueKey and LimitKey are as in EnqueueOptions.
	UniqueKey, LimitKey string
	// OrderKey is as in EnqueueOptions.
	OrderKey string
	// After lists the dependencies until all of them have succeeded.
	After []int64
	// Metadata has the entries of EnqueueOptions.Metadata.
	Metadata map[string]string
	// Args is the input, as JSON.
	Args string
	// Progress is in percent, with the worker's Note.
	Progress int
	Note     string
	// Error is the error of the last attempt, or the reason why the job did not run.
	Error string
	// Output is the JSON from Job.SetOutput, or empty.
	Output string
	// Position is the last checkpoint as JSON. Errors has the last ten failed attempts, oldest
	// first. Get and Wait set these fields, but List does not.
	Position string
	Errors   []AttemptError
	// The times are by the database's clock, and zero until the event has happened. Started refers
	// to the last attempt.
	Created, RunAt, Started, Finished time.Time
	// Tenant is as in EnqueueOptions.
	Tenant string
}

const listPage = 200

// List reads largeListPage jobs after a page whose jobs have at most smallJobBytes on average.
const largeListPage, smallJobBytes = 1000, 1 << 10

func infoOf(j store.Job) Info {
	if j.State == store.Running && j.Cancel {
		j.Outcome = store.OutCancelRequested
	}
	if j.State != store.Done {
		j.DoneUS = 0
	}

	queue, tenant := store.SplitLane(j.Queue)
	return Info{
		ID:          j.ID,
		Kind:        j.Kind,
		Queue:       queue,
		Tenant:      tenant,
		Priority:    j.Priority,
		State:       j.Outcome,
		Attempt:     j.Attempt,
		MaxAttempts: j.MaxAttempts,
		Node:        j.Node,
		Schedule:    j.Schedule,
		UniqueKey:   store.PlainKey(j.UniqueKey),
		LimitKey:    store.PlainKey(j.LimitKey),
		Metadata:    decodeMetadata(j.Metadata),
		Args:        j.Args,
		Progress:    j.Progress,
		Note:        j.Note,
		Error:       j.Error,
		Output:      j.Output,
		Position:    j.Position,
		Errors:      parseHistory(j.Errors),
		OrderKey:    store.ExplicitOrderKey(j.OrderKey),
		After:       store.ParseIDs(j.After),
		Slot:        fromMicros(j.DueUS),
		Created:     fromMicros(j.CreatedUS),
		RunAt:       fromMicros(j.RunUS),
		Started:     fromMicros(j.StartedUS),
		Finished:    fromMicros(j.DoneUS),
	}
}

// Get returns a job with its checkpoint and errors, or ErrNotFound.
func (r *Runner) Get(ctx context.Context, id int64) (Info, error) {
	if err := r.ensureTables(ctx); err != nil {
		return Info{}, err
	}

	j, err := r.store.Reports().Get(ctx, id)
	if err != nil {
		return Info{}, fmt.Errorf("jobs: get job %d: %w", id, err)
	}
	return infoOf(j), nil
}

// List yields the jobs that f selects, newest first, and stops after an error. It reads them in
// pages, so the result is not one snapshot.
func (r *Runner) List(ctx context.Context, f Filter) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		if err := r.ensureTables(ctx); err != nil {
			yield(Info{}, err)
			return
		}

		before := never
		if f.Before > 0 {
			before = f.Before
		}
		for n, page := 0, listPage; ; {
			if f.Limit > 0 {
				page = min(page, f.Limit-n)
			}

			next := store.Filter(f)
			next.Before = before
			next.Limit = page
			// Read a whole page before yielding, because the caller may need the only connection.
			infos, err := r.store.Reports().List(ctx, next)
			if err != nil {
				yield(Info{}, fmt.Errorf("jobs: list: %w", err))
				return
			}

			for _, i := range infos {
				if !yield(infoOf(i), nil) {
					return
				}
				before = i.ID
				n++
			}

			if len(infos) < page || (f.Limit > 0 && n >= f.Limit) {
				return
			}
			page = nextListPage(infos)
		}
	}
}

// nextListPage returns the size of the page after a full one. Small jobs come in larger pages, which
// saves round trips.
func nextListPage(previous []store.Job) int {
	size := 0
	for _, j := range previous {
		size += len(j.Args) + len(j.Output) + len(j.Error) + len(j.Note) + len(j.Metadata)
	}
	if size > len(previous)*smallJobBytes {
		return listPage
	}
	return largeListPage
}

// Count returns the number of jobs that List would yield, without fetching them. The database may
// have to read the whole table, so set Filter.Limit if it is enough to know that there are so many.
func (r *Runner) Count(ctx context.Context, f Filter) (int, error) {
	if err := r.ensureTables(ctx); err != nil {
		return 0, err
	}

	if f.Before <= 0 {
		f.Before = never
	}
	n, err := r.store.Reports().Count(ctx, store.Filter(f))
	if err != nil {
		return 0, fmt.Errorf("jobs: count: %w", err)
	}
	return n, nil
}

// fromMicros converts a time of the database. 0 becomes the zero time.
func fromMicros(us int64) time.Time {
	if us == 0 {
		return time.Time{}
	}
	return time.UnixMicro(us).UTC()
}
