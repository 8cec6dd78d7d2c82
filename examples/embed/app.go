package main

import (
	"context"
	"crypto/rand"
	"embed"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net/http"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filehttp"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
)

//go:embed index.html migrations
var embedded embed.FS

// An upload is the argument of the job, a row of the table, and the message that pages receive.
type upload struct {
	File string
	Name string
	Size int64
}

func (upload) Kind() string { return "record-upload" }

// app is the application. It is also one of the parts, so nines.Run calls its Run method.
type app struct {
	db     *dbrouter.Router
	store  *filestore.Store
	leader *election.Elector
	hub    *wsfanout.Hub
	runner *jobs.Runner
}

// newApp creates the table, and registers the routes and the worker.
func newApp(ctx context.Context, db *dbrouter.Router, store *filestore.Store,
	leader *election.Elector, hub *wsfanout.Hub, runner *jobs.Runner) (*app, error) {
	a := &app{db, must(store.Sub("uploads")), leader, hub, runner}

	http.Handle("GET /{$}", http.FileServerFS(embedded))
	http.Handle("GET /wsfanout.js", wsfanout.Script())
	http.Handle("GET /files", signedIn(a.list))
	http.Handle("POST /files", signedIn(a.put))
	http.Handle("GET /files/{file}", signedIn(func(w http.ResponseWriter, r *http.Request) error {
		filehttp.Serve(w, r, a.store, r.PathValue("file"), nil)
		return nil
	}))

	migrations := must(fs.Sub(embedded, "migrations"))
	if err := db.Migrate(ctx, "embed", migrations); err != nil {
		return nil, err
	}
	return a, jobs.AddWorker(runner, a.record, nil)
}

// Run is called on every node, and the function that it passes to Lead on only one at a time.
func (a *app) Run(ctx context.Context) error {
	return a.leader.Lead(ctx, func(ctx context.Context, term uint64) error {
		slog.Info("doing the leader's work", "term", term)
		<-ctx.Done()
		return ctx.Err()
	})
}

// put stores the request's body under a random key, and enqueues the job that records it.
func (a *app) put(w http.ResponseWriter, r *http.Request) error {
	file := rand.Text()
	name := r.URL.Query().Get("name")
	body := http.MaxBytesReader(w, r.Body, 10<<20)
	object, err := a.store.Put(r.Context(), file, body, &filestore.PutOptions{Filename: name})
	if err != nil {
		return err
	}

	_, err = a.runner.Enqueue(r.Context(), upload{file, name, object.Size}, nil)
	return err
}

// record adds an upload to the table and announces it to the pages. It may run twice after a crash,
// so both steps are idempotent: the insert ignores a conflict, and the hub ignores a repeated ID.
func (a *app) record(ctx context.Context, job *jobs.Job[upload]) error {
	const insert = `INSERT INTO embed_uploads VALUES (:file, :name, :size) ON CONFLICT DO NOTHING`
	if _, err := a.db.Master().NamedExecContext(ctx, insert, job.Args); err != nil {
		return err
	}

	data, err := json.Marshal(job.Args)
	if err != nil {
		return err
	}
	_, err = a.hub.Publish(ctx, "news", data, &wsfanout.PublishOptions{ID: job.Args.File})
	return err
}

// list responds with the first 1,000 uploads by name.
func (a *app) list(w http.ResponseWriter, r *http.Request) error {
	uploads := []upload{}
	const query = `SELECT file, name, size FROM embed_uploads ORDER BY name LIMIT 1000`
	if err := a.db.Replica().SelectContext(r.Context(), &uploads, query); err != nil {
		return err
	}

	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(uploads)
}

// signedIn is a handler that requires a session and reports the error of serve.
type signedIn func(http.ResponseWriter, *http.Request) error

func (serve signedIn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if _, err := fromSession(r); err != nil {
		http.Error(w, "set the cookie session to your name", http.StatusUnauthorized)
		return
	}

	err := serve(w, r)
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		http.Error(w, "the file is larger than 10 MiB", http.StatusRequestEntityTooLarge)
	} else if err != nil {
		slog.Error("request failed", "path", r.URL.Path, "error", err)
		http.Error(w, "the request failed; see the server's log", http.StatusInternalServerError)
	}
}

// fromSession believes the cookie. A real server looks it up in its session table.
func fromSession(r *http.Request) (wsfanout.Identity, error) {
	c, err := r.Cookie("session")
	if err != nil {
		return wsfanout.Identity{}, err
	}
	return wsfanout.Identity{User: c.Value, Session: c.Value}, nil
}

// subscribe subscribes each new socket to the news and to its user's own topic.
func subscribe(ctx context.Context, c *wsfanout.Conn) error {
	return c.Subscribe(ctx, "news", "user:"+c.Identity().User)
}
