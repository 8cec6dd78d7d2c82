package server

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// Part is the tables of one package, as <dialect>/<number>_<name>.sql.
type Part struct {
	Name  string
	Files fs.FS
}

// Schemas lists all tables of the server's database.
func Schemas() []Part {
	return []Part{{"chat", store.Migrations()}, {"cluster", cluster.Migrations()}, {"election", election.Migrations()}, {"jobs", jobs.Migrations()},
		{"outbox", outbox.Migrations()}}
}

// Migrate brings all tables up to date, as the servers do when they start, and names what is. Any number of processes may do it at once.
func Migrate(ctx context.Context, src settings.Source, log *slog.Logger) (done []string, err error) {
	conf, err := src.Open(log)
	if err != nil {
		return nil, err
	}
	c := conf.Get().SqlSettings
	db, err := dbrouter.Open(ctx, c.RouterConfig(log))
	if err != nil {
		return nil, &databaseError{err}
	}
	defer db.Close()
	for _, p := range Schemas() {
		if err := db.Migrate(ctx, p.Name, p.Files); err != nil {
			return done, fmt.Errorf("SqlSettings.DataSource %q: the tables of %s cannot be brought up to date: %w", dbrouter.Redact(c.DataSource), p.Name, err)
		}
		done = append(done, p.Name)
	}
	return done, nil
}
