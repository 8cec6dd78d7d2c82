package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
)

// clusterStatus is what the commands read of the console's status.json.
type clusterStatus struct {
	Node    string `json:"node"` // that answered
	Verdict struct {
		Level string `json:"level"`
		Text  string `json:"text"`
	} `json:"verdict"`
	Nodes []clusterNode `json:"nodes"`
}

type clusterNode struct {
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Addr    string    `json:"addr"`
	Version string    `json:"version"`
	State   string    `json:"state"`
	Level   string    `json:"level"`
	Started time.Time `json:"started"`
	Error   string    `json:"error"`
	Reasons []struct {
		Code   string `json:"code"`
		Text   string `json:"text"`
		Remedy string `json:"remedy"`
	} `json:"reasons"`
	Cards []clusterCard `json:"cards"`
}

type clusterCard struct {
	Name   string          `json:"name"`
	Level  string          `json:"level"`
	Error  string          `json:"error"`
	Remedy string          `json:"remedy"`
	Stats  json.RawMessage `json:"stats"`
}

// read decodes the figures of a card; it reports false when the node did not tell them.
func (n clusterNode) read(card string, stats any) bool {
	for _, c := range n.Cards {
		if c.Name == card {
			return string(c.Stats) != "null" && json.Unmarshal(c.Stats, stats) == nil
		}
	}
	return false
}

func status(ctx context.Context, args []string, out io.Writer) int {
	flags := flag.NewFlagSet("status", flag.ContinueOnError)
	c := newClient(flags)
	expect := flags.Int("expect", 0, "red when fewer than `N` servers are alive")
	asJSON := flags.Bool("json", false, "print the document that programs read")
	if _, code, ok := parse(flags, args); !ok {
		return code
	}
	text, err := c.send(ctx, "status.json", nil)
	var doc clusterStatus
	if err == nil {
		err = json.Unmarshal(text, &doc)
	}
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
	fmt.Fprintf(out, "%s: %s\n", strings.ToUpper(doc.Verdict.Level), doc.Verdict.Text)
	if alive < *expect {
		fmt.Fprintf(out, "RED: %d servers are alive and %d are expected: start the others\n", alive, *expect)
	}
	printTable(out, nodeRows(doc))
	return code
}

// nodeRows is a table of the servers, its head first.
func nodeRows(doc clusterStatus) [][]any {
	rows := [][]any{{"NAME", "ADDRESS", "STATE", "LEADER", "VERSION", "CONFIG", "SOCKETS", "UPTIME", "REASON"}}
	for _, n := range doc.Nodes {
		var election struct{ State struct{ Leading bool } }
		var settings struct{ Hash string }
		var hub struct{ Conns int }
		var leads, hash, conns, uptime string
		if n.read("leader", &election) && election.State.Leading {
			leads = "leader"
		}
		if n.read("configuration", &settings) {
			hash = settings.Hash[:min(len(settings.Hash), 8)]
		}
		if n.read("sockets", &hub) {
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

// printTable writes a table.
func printTable(out io.Writer, rows [][]any) {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		for i, cell := range row {
			if i > 0 {
				fmt.Fprint(t, "\t")
			}
			fmt.Fprint(t, cell)
		}
		fmt.Fprintln(t)
	}
	t.Flush() // the writer below reports its own faults
}
