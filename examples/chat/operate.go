package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/internal/cli"
	"github.com/nines-go/nines/jobs"
)

func databaseCommands() []cli.Command {
	return []cli.Command{
		program.Button("db", "recycle", "replace all connections on all servers; no request fails", "database", "recycle connections", ""),
		{
			Name:    "probe",
			Summary: "check every database from every server",
			Run: func(ctx context.Context, args []string, out io.Writer) int {
				return findings(ctx, args, out, "db probe", "database")
			},
		},
		program.Button("db", "failover", "promote a replica after the master has failed or stopped", "database", "fail over", "[REPLICA]"),
	}
}

func history(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("jobs history", flag.ContinueOnError)
	c := program.NewTarget(flags)
	limit := flags.Int("limit", 20, "number of jobs, at most 1,000")
	asJSON := flags.Bool("json", false, "print all fields as JSON")
	rest, code, ok := program.Parse(flags, args, "[SCHEDULE]")
	if !ok {
		return code
	}

	path := fmt.Sprintf("jobs.json?limit=%d&schedule=%s", *limit, url.QueryEscape(append(rest, "")[0]))
	var list []jobs.Info
	text, err := c.Request(ctx, path, nil, &list)
	if err != nil {
		return program.Failed(err)
	}

	if *asJSON {
		_, _ = out.Write(text) // the writer reports its own faults
		return cli.ExitDone
	}

	rows := [][]any{{"ID", "KIND", "SCHEDULE", "STATE", "CREATED", "TOOK", "NOTE", "ERROR"}}
	for _, j := range list {
		took := ""
		if !j.Started.IsZero() && !j.Finished.IsZero() {
			took = j.Finished.Sub(j.Started).Round(time.Millisecond).String()
		}
		rows = append(rows, []any{j.ID, j.Kind, j.Schedule, j.State, cli.At(j.Created), took, j.Note, j.Error})
	}
	cli.PrintTable(out, rows)
	return cli.ExitDone
}

// drain is the Drain of the console and of "nines drain", followed by a wait.
func drain(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("drain", flag.ContinueOnError)
	c := program.NewTarget(flags)
	node := flags.String("node", "", "`NAME` of the server to drain (default: the one at -url)")
	grace := flags.Duration("grace", 3*time.Second, "how long to wait afterwards, so that proxies notice")
	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}
	if *grace < 0 {
		program.Complain(fmt.Errorf("-grace %v is negative: write it as 5s", *grace))
		return cli.ExitUsage
	}

	code := c.Act(ctx, out, console.ActionRequest{Card: server.DrainCard, Action: "drain", Node: *node})
	if code == cli.ExitDone {
		time.Sleep(*grace)
	}
	return code
}

// examine is the command doctor. It examines all running servers. With -config and without -url, it
// examines this machine instead if no server can be reached.
func examine(ctx context.Context, args []string, out io.Writer) int {
	return findings(ctx, args, out, "doctor", "")
}

// findings prints the doctor's findings of one area, or of all if area is empty. The exit status is
// 0, 1 if there is a warning, and 2 if there is a failure.
func findings(ctx context.Context, args []string, out io.Writer, name, area string) int {
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	c := program.NewTarget(flags)
	asJSON := flags.Bool("json", false, "print JSON")
	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}

	var list []server.Finding
	_, err := c.Request(ctx, "doctor.json", nil, &list)
	if _, away := err.(cli.Unreachable); away && area == "" && c.URL == "" && c.Config != "" {
		program.Complain(err)
		fmt.Fprintf(os.Stderr, "this is what a server with %s would meet here:\n", c.Config)
		list, err = server.Preflight(ctx, settings.Source{Path: c.Config, Env: os.Environ()})
	}
	if err != nil {
		return program.Failed(err)
	}

	code := cli.ExitDone
	rows := [][]any{}
	kept := []server.Finding{}
	for _, f := range list {
		missed := strings.HasPrefix(f.Text, server.NoResponse) // That concerns every area.
		if area != "" && f.Area != area && !missed {
			continue
		}

		code = max(code, map[string]int{"ok": 0, "warn": 1}[f.Level])
		if f.Level == "fail" {
			code = 2
		}
		text := f.Text
		if f.Remedy != "" {
			text += ": " + f.Remedy
		}
		rows = append(rows, []any{f.Level, f.Node, f.Area, text})
		kept = append(kept, f)
	}

	if *asJSON {
		cli.WriteJSON(out, kept)
		return code
	}
	cli.PrintTable(out, rows)
	return code
}
