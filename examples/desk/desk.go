package main

import (
	"context"
	"embed"
	"io/fs"
	"net/http"
	"time"

	"github.com/alexedwards/scs/v2"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/pressly/goose/v3"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

//go:embed migrations/*.sql
var migrations embed.FS

// A mailer notifies a ticket's agent. After a crash, it may be called again for that ticket.
type mailer func(context.Context, ticket) error

// desk holds the parts that the handlers and the job use.
type desk struct {
	pool     *pgxpool.Pool
	mail     mailer
	sessions *scs.SessionManager
	outbox   *outbox.Outbox
	runner   *jobs.Runner
	onDuty   *cache.Cache[string] // the agent of each team
}

// setUp does everything between Open and Serve, so that the tests can call it too.
func setUp(ctx context.Context, app *ha.App, pool *pgxpool.Pool, mail mailer) (http.Handler, error) {
	if err := app.Migrate(ctx, func(ctx context.Context) error { return migrate(ctx, app) }); err != nil {
		return nil, err
	}

	// The sessions are in the database, so one sign-in holds on every node.
	d := &desk{pool: pool, mail: mail, sessions: scs.New()}
	d.sessions.Store = app.Values().Sessions()
	d.sessions.HashTokenInStore = true
	d.sessions.Cookie.Secure = true

	hub, err := app.Hub(&wsfanout.Config{
		Authenticate:    d.authenticate,
		Authorize:       authorize,
		NoRequestValues: true, // Only Authenticate needs the session, so a socket need not keep its request.
		// A page that falls a minute behind gets a gap, and loads the tickets again.
		Topic: func(string) wsfanout.TopicOptions { return wsfanout.TopicOptions{MaxLag: time.Minute} },
	})
	if err != nil {
		return nil, err
	}
	if d.outbox, err = app.Outbox(ctx, nil); err != nil {
		return nil, err
	}

	if d.runner, err = app.Jobs(nil); err != nil {
		return nil, err
	}
	if err := jobs.AddWorker(d.runner, d.notifyAgent, nil); err != nil {
		return nil, err
	}

	if d.onDuty, err = ha.Cache(app, cache.Config[string]{Name: "on duty", Load: d.loadAgent}); err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", d.showPage)
	mux.HandleFunc("POST /sign-in", d.signIn)
	mux.Handle("GET /tickets", d.signedIn(d.listTickets))
	mux.Handle("POST /tickets", d.signedIn(d.openTicket))
	mux.Handle("POST /duty", d.signedIn(d.takeDuty))
	mux.Handle("GET /wsfanout.js", wsfanout.Script())
	mux.Handle("/ws", hub) // The hub refuses the pages of other origins by itself.

	// The hub is inside LoadAndSave too, so that Authenticate sees the session.
	handler := d.sessions.LoadAndSave(http.MaxBytesHandler(mux, 64<<10))
	return http.NewCrossOriginProtection().Handler(handler), nil
}

// migrate applies the migrations with goose. It needs no lock of goose's, because App.Migrate runs
// it on one node at a time.
func migrate(ctx context.Context, app *ha.App) error {
	files, err := fs.Sub(migrations, "migrations")
	if err != nil {
		return err
	}

	// Do not close the provider, which would close the App's handle.
	provider, err := goose.NewProvider(goose.DialectPostgres, app.DB().DB, files)
	if err != nil {
		return err
	}
	_, err = provider.Up(ctx)
	return err
}
