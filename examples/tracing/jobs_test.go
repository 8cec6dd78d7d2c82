package tracing_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/XSAM/otelsql"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/jobs"
)

// traceEnqueue stores the current trace context in the metadata of each job.
func traceEnqueue(tracer trace.Tracer) jobs.EnqueueMiddleware {
	return func(ctx context.Context, batch []*jobs.EnqueueRequest, next func(context.Context) error) error {
		ctx, span := tracer.Start(ctx, "enqueue", trace.WithSpanKind(trace.SpanKindProducer))
		carrier := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, carrier)
		for _, job := range batch {
			job.Options.Metadata = job.Options.Metadata.With(carrier)
		}
		return end(span, next(ctx))
	}
}

// traceWork continues that trace with one span for each attempt.
func traceWork(tracer trace.Tracer) jobs.WorkerMiddleware {
	return func(ctx context.Context, job jobs.AttemptInfo, next func(context.Context) error) error {
		ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(job.Metadata))
		ctx, span := tracer.Start(ctx, "process "+job.Kind, trace.WithSpanKind(trace.SpanKindConsumer),
			trace.WithAttributes(attribute.Int64("job.id", job.ID), attribute.Int("job.attempt", job.Attempt)))
		return end(span, next(ctx))
	}
}

func end(span trace.Span, err error) error {
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
	}
	span.End()
	return err
}

type welcome struct{ User string }

func (welcome) Kind() string { return "welcome" }

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

// A trace continues from a request to both attempts of its job. The two runners share only the
// database, as two processes would.
func Example_jobs() {
	ctx := context.Background()
	spans := tracetest.NewSpanRecorder() // a program has an exporter here
	tracer := sdk.NewTracerProvider(sdk.WithSpanProcessor(spans)).Tracer("app")
	dir := must(os.MkdirTemp("", "tracing"))
	defer os.RemoveAll(dir)
	pool := must(otelsql.Open("sqlite", filepath.Join(dir, "app.db")))
	pool.SetMaxOpenConns(1)
	defer pool.Close()

	cfg := jobs.Config{
		DB:                must(nines.WrapDB(ctx, pool)),
		EnqueueMiddleware: []jobs.EnqueueMiddleware{traceEnqueue(tracer)},
		WorkerMiddleware:  []jobs.WorkerMiddleware{traceWork(tracer)},
		Logger:            slog.New(slog.DiscardHandler),
	}
	web, worker := must(jobs.New(cfg)), must(jobs.New(cfg))

	requestCtx, request := tracer.Start(ctx, "POST /users")
	id := must(web.Enqueue(requestCtx, welcome{"ada"}, nil))
	request.End()

	err := jobs.AddWorker(worker, func(_ context.Context, job *jobs.Job[welcome]) error {
		if job.Attempt == 1 {
			return errors.New("the mail server is busy")
		}
		return nil
	}, &jobs.WorkerOptions{Backoff: time.Millisecond})
	if err != nil {
		log.Fatal(err)
	}
	go worker.Run(ctx)
	defer worker.Shutdown(ctx)
	must(web.Wait(ctx, id))

	for _, span := range spans.Ended() {
		same := span.SpanContext().TraceID() == request.SpanContext().TraceID()
		fmt.Println(span.Name(), "| status:", span.Status().Code, "| in the request's trace:", same)
	}
	// Output:
	// enqueue | status: Unset | in the request's trace: true
	// POST /users | status: Unset | in the request's trace: true
	// process welcome | status: Error | in the request's trace: true
	// process welcome | status: Unset | in the request's trace: true
}
