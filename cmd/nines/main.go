// Command nines prints the library's schema, and operates a running cluster through its console:
//
//	export NINES_URL=https://app.example.com/ha/ NINES_TOKEN=secret
//	go run github.com/nines-go/nines/cmd/nines@latest status
//
// The exit status is 0 for success or green, 1 for failure or amber, 2 for a usage error or red,
// and 3 if the console could not be reached. A wrong token gives 3 for status, and otherwise 1.
// "go run" turns all but 0 into 1.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/url"
	"os"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/cli"
	"github.com/nines-go/nines/jobs"
)

const defaultURL = "http://localhost:8080/ha/"

var program = &cli.Program{
	Name: "nines",
	Flags: func(flags *flag.FlagSet, t *cli.Target) {
		flags.StringVar(&t.URL, "url", "", "`URL` of the console (default: NINES_URL, or "+defaultURL+"); its token is NINES_TOKEN")
	},
	Defaults: func(*cli.Target) (url, token string, err error) {
		return cmp.Or(os.Getenv("NINES_URL"), defaultURL), os.Getenv("NINES_TOKEN"), nil
	},
	URLRemedy:   "set NINES_URL or -url to the address of the console's page, including its path",
	TokenRemedy: "set NINES_TOKEN",
}

func main() {
	program.Main([]cli.Command{
		{Name: "schema", Summary: "print the SQL that creates the library's tables", Run: schema},
		{Name: "status", Summary: "show the health of the cluster", Run: program.Status},
		{Name: "nodes", Summary: "list the nodes", Run: program.Nodes},
		{
			Name:    "jobs",
			Summary: "list the schedules and the paused queues",
			Run:     program.Schedules,
			Sub: append(program.JobCommands(),
				cli.Command{Name: "list", Summary: "list the newest jobs", Run: listJobs},
				program.Button("jobs", "pause-queue", "start no more jobs of a queue", "jobs", "pause queue", "QUEUE"),
				program.Button("jobs", "resume-queue", "resume a queue", "jobs", "resume queue", "QUEUE"),
			),
		},
		{Name: "drain", Summary: "make a node unready until it restarts", Run: drain},
		{Name: "wait", Summary: "wait until it is safe to replace the next node", Run: program.Wait},
		{Name: "forget", Summary: "stop reporting a node that is down and will not return", Run: program.Forget},
		{Name: "bundle", Summary: "save diagnostics from all nodes in one zip file", Run: program.Bundle},
		{Name: "version", Summary: "print the version of this command", Run: version},
	})
}

func schema(_ context.Context, args []string, out io.Writer) int {
	rest, code, ok := program.Parse(flag.NewFlagSet("schema", flag.ContinueOnError), args, "postgres|mysql|sqlite")
	if !ok {
		return code
	}

	script, err := ha.Schema(rest[0])
	if err != nil {
		program.Complain(fmt.Errorf("there is no dialect %q: use postgres, mysql (also for MariaDB) or sqlite", rest[0]))
		return cli.ExitUsage
	}

	if _, err := io.WriteString(out, script); err != nil {
		return program.Complain(err)
	}
	return cli.ExitDone
}

func drain(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("drain", flag.ContinueOnError)
	target := program.NewActionTarget(flags)
	rest, code, ok := program.Parse(flags, args, "NODE")
	if !ok {
		return code
	}
	if rest[0] == "" { // a load balancer would choose the node
		program.Complain(errors.New("NODE is empty: give a name or an ID"))
		return cli.ExitUsage
	}

	return target.Act(ctx, out, console.ActionRequest{Card: "ha.App", Action: "drain", Node: rest[0]})
}

const maxPage = 200 // the most jobs that a console returns at once

func listJobs(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("jobs list", flag.ContinueOnError)
	target := program.NewTarget(flags)
	filter := url.Values{}
	for _, name := range []string{"state", "kind", "queue", "schedule"} {
		flags.Func(name, "only jobs of this `"+name+"`", func(v string) error { filter.Add(name, v); return nil })
	}
	limit := flags.Uint("limit", 20, "largest number of jobs")
	asJSON := flags.Bool("json", false, "print JSON")

	if _, code, ok := program.Parse(flags, args); !ok {
		return code
	}
	if _, err := target.Status(ctx); err != nil {
		return program.Failed(err)
	}

	list, err := readJobs(ctx, target, filter, *limit)
	if e, ok := errors.AsType[*console.ResponseError](err); ok {
		err = e // Status has shown that the URL is right
	}
	if err != nil {
		return program.Failed(err)
	}

	if *asJSON {
		cli.WriteJSON(out, list)
		return cli.ExitDone
	}

	rows := [][]any{{"ID", "KIND", "QUEUE", "STATE", "ATTEMPT", "CREATED", "ARGS", "ERROR"}}
	for _, text := range list {
		var j jobs.Info
		if err := json.Unmarshal(text, &j); err != nil {
			return program.Failed(err)
		}
		rows = append(rows, []any{j.ID, j.Kind, j.Queue, j.State, j.Attempt, cli.At(j.Created), j.Args, j.Error})
	}
	cli.PrintTable(out, rows)
	return cli.ExitDone
}

// readJobs returns the newest jobs that match the filter. Even an empty page may have a successor.
func readJobs(ctx context.Context, target *cli.Target, filter url.Values, limit uint) ([]json.RawMessage, error) {
	list := []json.RawMessage{}
	for more := true; more && uint(len(list)) < limit; {
		var page struct {
			Jobs []json.RawMessage
			Next int64
		}
		filter.Set("limit", fmt.Sprint(min(limit-uint(len(list)), maxPage)))
		if _, err := target.Request(ctx, "joblist.json?"+filter.Encode(), nil, &page); err != nil {
			return nil, err
		}
		list = append(list, page.Jobs...)
		more = page.Next != 0
		filter.Set("before", fmt.Sprint(page.Next))
	}
	return list, nil
}
