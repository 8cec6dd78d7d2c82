package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/internal/cli"
)

func schemaCommands() []cli.Command {
	return []cli.Command{
		{Name: "print", Summary: "print the SQL of all migrations, to apply it by hand", Run: printSchema},
		{Name: "up", Summary: "apply the migrations now instead of at the next start", Run: migrate},
	}
}

func printSchema(_ context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("schema print", flag.ContinueOnError)
	dialect := flags.String("dialect", "postgres", "postgres, mysql or sqlite")
	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}

	for _, schema := range server.Schemas() {
		files, err := fs.Glob(schema.Files, *dialect+"/*.sql")
		if err != nil || len(files) == 0 {
			fmt.Fprintf(os.Stderr, "chat schema print: there is no dialect %q: use postgres, mysql or sqlite\n", *dialect)
			return cli.ExitUsage
		}
		for _, name := range files {
			text, err := fs.ReadFile(schema.Files, name)
			if err != nil {
				return program.Complain(err)
			}
			fmt.Fprintf(out, "-- %s: %s\n%s\n", schema.Name, name, text)
		}
	}
	return cli.ExitDone
}

func migrate(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("schema up", flag.ContinueOnError)
	path := flags.String("config", "", "configuration `FILE`, for SqlSettings; without it, NINES_… variables")
	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}

	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM) // also ends the statement
	defer stop()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	names, err := server.Migrate(ctx, settings.Source{Path: *path, Env: os.Environ()}, log)
	for _, name := range names {
		fmt.Fprintf(out, "%s: up to date\n", name)
	}
	if err != nil {
		return program.Complain(err)
	}
	return cli.ExitDone
}
