package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/nines-go/nines/cluster/console"
)

func status(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("status", flag.ContinueOnError)
	c := newTarget(flags)
	expect := flags.Int("expect", 0, "red when fewer than `N` servers are alive")
	asJSON := flags.Bool("json", false, "print JSON")
	if _, code, ok := parse(flags, args); !ok {
		return code
	}
	var doc console.Status
	text, err := c.request(ctx, "status.json", nil, &doc)
	if err != nil {
		complain(err)
		return exitUnreachable
	}
	alive := 0
	for _, n := range doc.Nodes {
		if n.State == "alive" {
			alive++
		}
	}
	code, known := map[string]int{"green": 0, "amber": 1, "red": 2}[doc.Verdict.Level]
	if !known || alive < *expect {
		code = 2
	}
	if *asJSON {
		fmt.Fprintln(out, strings.TrimSpace(string(text)))
		return code
	}
	fmt.Fprintf(out, "%s: %s\n", strings.ToUpper(doc.Verdict.Level), oneLine(doc.Verdict.Text))
	if alive < *expect {
		fmt.Fprintf(out, "RED: %d servers are alive and %d are expected: start the others\n", alive, *expect)
	}
	printTable(out, nodeRows(doc))
	return code
}

// nodeRows is a table of the servers, its head first.
func nodeRows(doc console.Status) [][]any {
	rows := [][]any{{"NAME", "ADDRESS", "STATE", "LEADER", "VERSION", "CONFIG", "SOCKETS", "UPTIME", "REASON"}}
	for _, n := range doc.Nodes {
		var election struct{ State struct{ Leading bool } }
		var settings struct{ Hash string }
		var hub struct{ Conns int }
		var leads, hash, conns, uptime string
		if n.Stats("leader", &election) && election.State.Leading {
			leads = "leader"
		}
		if n.Stats("configuration", &settings) {
			hash = settings.Hash[:min(len(settings.Hash), 8)]
		}
		if n.Stats("sockets", &hub) {
			conns = fmt.Sprint(hub.Conns)
		}
		var reasons []string
		if n.Error != "" {
			reasons = append(reasons, n.Error)
		}
		for _, r := range n.Reasons {
			reasons = append(reasons, r.Text)
		}
		for _, c := range n.Cards {
			if c.Level != "green" {
				reasons = append(reasons, c.Name+": "+c.Error)
			}
		}
		if n.State == "alive" && !n.Started.IsZero() {
			uptime = time.Since(n.Started).Round(time.Second).String()
		}
		rows = append(rows, []any{n.Name, n.Addr, n.State, leads, n.Version, hash, conns, uptime, strings.Join(reasons, "; ")})
	}
	return rows
}

// oneLine joins the lines of a text with semicolons. Other control characters, which would start a
// column or instruct the terminal, become spaces.
func oneLine(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		if line = strings.Join(strings.FieldsFunc(line, unicode.IsControl), " "); strings.TrimSpace(line) != "" {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return strings.Join(lines, "; ")
}

// printTable writes each row on one line, in aligned columns.
func printTable(out io.Writer, rows [][]any) {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		for i, cell := range row {
			if i > 0 {
				fmt.Fprint(t, "\t")
			}
			fmt.Fprint(t, oneLine(fmt.Sprint(cell)))
		}
		fmt.Fprintln(t)
	}
	t.Flush() // the writer below reports its own faults
}
