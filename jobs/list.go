package jobs

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// Filter selects jobs; zero fields select all.
type Filter struct {
	// IDs are the jobs themselves; empty but not nil selects none.
	IDs []int64
	// Kind, Queue, Schedule and Node are as in Info.
	Kind, Queue, Schedule, Node string
	// UniqueKey and LimitKey are as in EnqueueOptions.
	UniqueKey, LimitKey string
	// States are words of Info.State.
	States []string
	// Before ends the list above a job: with the last ID of a page it is the next page. 0 is none.
	Before int64
	// Limit ends the list; 0 is none.
	Limit int
	// OrderKey is as in EnqueueOptions.
	OrderKey string
}

// Info is what is known of a job.
type Info struct {
	// ID is the job's for its whole life; a later job has a larger one.
	ID int64
	// Kind is Args.Kind, Queue the lane, Priority the order in it.
	Kind, Queue string
	Priority    int
	// State is pending, running, retryable, cancel requested, or how it ended: succeeded, warning, failed, skipped, cancelled, discarded.
	// A job failed when its attempts were used up, and was discarded when the worker said so.
	State string
	// Attempt is the number of attempts so far that count, MaxAttempts their limit; 0 is the worker's.
	Attempt, MaxAttempts int
	// Node is the cluster ID of the node that runs it or ran it last; "" without a cluster.
	Node string
	// Schedule is the rule that it is of and Slot the due time; a job of RunNow has no Slot.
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
	// Error is of the last attempt; a panic's with its stack. Why a slot was skipped stands here too.
	Error string
	// Output is what the worker set, as JSON; "" for nothing.
	Output string
	// Position is what the worker saved last, as JSON, and Errors are those of the newest ten attempts that failed, oldest first. Get fills
	// them in, List does not.
	Position string
	Errors   []AttemptError
	// Created is when it was enqueued, RunAt when it may run at the earliest, Started when the last attempt did, Finished when it ended; zero
	// for what has not been. All are by the database's clock.
	Created, RunAt, Started, Finished time.Time
}

const listPage = 200

func infoOf(j store.Job) Info {
	if j.State == store.Running && j.Cancel {
		j.Outcome = store.OutCancelRequested
	}
	if j.State != store.Done {
		j.DoneUS = 0
	}
	return Info{
		ID: j.ID, Kind: j.Kind, Queue: j.Queue, Priority: j.Priority, State: j.Outcome,
		Attempt: j.Attempt, MaxAttempts: j.MaxAttempts, Node: j.Node, Schedule: j.Schedule,
		UniqueKey: store.PlainKey(j.UniqueKey), LimitKey: store.PlainKey(j.LimitKey),
		Metadata: decodeMetadata(j.Metadata), Args: j.Args, Progress: j.Progress, Note: j.Note,
		Error: j.Error, Output: j.Output, Position: j.Position, Errors: parseHistory(j.Errors),
		OrderKey: j.OrderKey, After: store.ParseIDs(j.After),
		Slot: instant(j.DueUS), Created: instant(j.CreatedUS), RunAt: instant(j.RunUS),
		Started: instant(j.StartedUS), Finished: instant(j.DoneUS),
	}
}

// Get returns one job, with the errors of its attempts. ErrNotFound when it is not there (any more).
func (r *Runner) Get(ctx context.Context, id int64) (Info, error) {
	if err := r.ensure(ctx); err != nil {
		return Info{}, err
	}
	j, err := r.store.Get(ctx, id)
	if err != nil {
		return Info{}, fmt.Errorf("jobs: get job %d: %w", id, err)
	}
	return infoOf(j), nil
}

// List returns jobs, newest first. It reads page by page, each as it is at that moment. The loop ends after an error.
func (r *Runner) List(ctx context.Context, f Filter) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		if err := r.ensure(ctx); err != nil {
			yield(Info{}, err)
			return
		}
		before := never
		if f.Before > 0 {
			before = f.Before
		}
		for n := 0; ; {
			page := listPage
			if f.Limit > 0 {
				page = min(page, f.Limit-n)
			}
			next := store.Filter(f)
			next.Before, next.Limit = before, page
			infos, err := r.store.List(ctx, next) // a whole page: the caller may need the only connection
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
			if len(infos) < page || f.Limit > 0 && n >= f.Limit {
				return
			}
		}
	}
}

func instant(us int64) time.Time {
	if us == 0 {
		return time.Time{}
	}
	return time.UnixMicro(us).UTC()
}
