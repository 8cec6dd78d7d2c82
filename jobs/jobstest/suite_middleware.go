package jobstest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func middleware(t *testing.T, f *fixture) {
	type next = func(context.Context) error
	type key struct{}
	tag := func(ctx context.Context, batch []*jobs.EnqueueRequest, insert next) error {
		for i, req := range batch {
			switch req.Options.Queue {
			case "panic":
				panic("in middleware")
			case "drop":
				return nil
			}
			req.Options.Metadata = req.Options.Metadata.With(map[string]string{"n": fmt.Sprint(i)})
		}
		return insert(ctx)
	}

	wrap := func(name string) jobs.WorkerMiddleware {
		return func(ctx context.Context, job jobs.AttemptInfo, work next) error {
			outer, _ := ctx.Value(key{}).(string)
			if err := work(context.WithValue(ctx, key{}, outer+name+job.Metadata["n"])); err != nil {
				return jobs.Discard(err)
			}
			return nil
		}
	}

	s := f.sim(&jobs.Config{
		EnqueueMiddleware: []jobs.EnqueueMiddleware{tag},
		WorkerMiddleware:  []jobs.WorkerMiddleware{wrap("a"), wrap("b")},
	}, nil)
	var seen []string
	require.NoError(t, jobs.AddWorker(s.Runner, func(ctx context.Context, job *jobs.Job[other]) error {
		seen = append(seen, fmt.Sprint(ctx.Value(key{}), job.Metadata()["user"]))
		return nil
	}, nil))

	user := func(v string) *jobs.EnqueueOptions {
		return &jobs.EnqueueOptions{Metadata: jobs.NewMetadata(map[string]string{"user": v})}
	}
	const text = "'\"\\ ? {now} \x00 🙂"
	opts := user(text)
	require.Equal(t, map[string]string{"user": text, "n": "0"}, s.Do(other{}, opts).Metadata)
	require.Equal(t, user(text), opts, "the caller's options are unchanged")

	_, err := s.Runner.EnqueueMany(t.Context(), []jobs.Args{other{}, other{}}, nil)
	require.NoError(t, err)
	s.Tick()
	require.Equal(t, []string{"a0b0" + text, "a0b0", "a1b1"}, seen)
	require.Equal(t, jobs.StateDiscarded, s.Do(task{Do: "panic"}, nil).State, "middleware sees the panic")

	for message, opts := range map[string]*jobs.EnqueueOptions{
		"in middleware": {Queue: "panic"}, "must call next": {Queue: "drop"},
		"not valid UTF-8": user("\xff"), "at most 65536": user(strings.Repeat("x", 64<<10)),
	} {
		_, err := s.Runner.Enqueue(t.Context(), other{}, opts)
		require.ErrorContains(t, err, message)
	}
	require.Len(t, s.Jobs(jobs.Filter{}), 4)
}
