package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/nines-go/nines/cluster/console"
)

// cardReport is the state of one card on one server.
type cardReport struct {
	Node  string          `json:"node"`
	ID    string          `json:"id"`
	State string          `json:"state"`
	Level string          `json:"level,omitempty"`
	Error string          `json:"error,omitempty"`
	Stats json.RawMessage `json:"stats,omitempty"`
}

// table prints one card of all servers: as JSON, or as the rows that a server is worth.
func table(ctx context.Context, args []string, out io.Writer, name, card string, head []any, rows func(doc console.Status, n console.NodeStatus) [][]any) int {
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	c := newTarget(flags)
	asJSON := flags.Bool("json", false, "print all metrics as JSON")
	if _, code, ok := parse(flags, args); !ok {
		return code
	}
	doc, err := c.status(ctx)
	if err != nil {
		return failed(err)
	}
	if *asJSON {
		list := []cardReport{}
		for _, n := range doc.Nodes {
			t := cardReport{Node: n.Name, ID: n.ID, State: n.State, Level: n.Level, Error: n.Error}
			for _, c := range n.Cards {
				if c.Name == card {
					t.Level, t.Error, t.Stats = c.Level, c.Error, c.Stats
				}
			}
			list = append(list, t)
		}
		writeJSON(out, list)
		return exitDone
	}
	all := [][]any{head}
	for _, n := range doc.Nodes {
		all = append(all, rows(doc, n)...)
	}
	printTable(out, all)
	return exitDone
}

func nodes(ctx context.Context, args []string, out io.Writer) int {
	head := nodeRows(console.Status{})[0]
	return table(ctx, args, out, "nodes", "", head, func(_ console.Status, n console.NodeStatus) [][]any {
		return nodeRows(console.Status{Nodes: []console.NodeStatus{n}})[1:]
	})
}

func leader(ctx context.Context, args []string, out io.Writer) int {
	return table(ctx, args, out, "leader", "leader", []any{"SEEN BY", "LEADER", "TERM", "SINCE", "WHY"}, func(doc console.Status, n console.NodeStatus) [][]any {
		var stats struct {
			State struct {
				LeaderID string `json:"leader_id"`
				Term     uint64
				Known    bool
				Since    time.Time
				Reason   string
			}
		}
		if !n.Stats("leader", &stats) {
			return nil
		}
		who := "none"
		if !stats.State.Known {
			who = "unknown"
		}
		for _, o := range doc.Nodes {
			if o.ID == stats.State.LeaderID {
				who = cmp.Or(o.Name, o.ID)
			}
		}
		return [][]any{{n.Name, who, stats.State.Term, ago(stats.State.Since), stats.State.Reason}}
	})
}

func databases(ctx context.Context, args []string, out io.Writer) int {
	head := []any{"SEEN BY", "ROLE", "SERVER", "STATE", "LAG", "LATENCY", "CONNECTIONS", "WAITED", "LAST ERROR"}
	return table(ctx, args, out, "db", "database", head, func(_ console.Status, n console.NodeStatus) (rows [][]any) {
		var stats struct {
			Sources []struct {
				Role, Server, Address     string
				Healthy, Standby, Lagging bool
				LagTime                   float64 `json:"lag_time_seconds"`
				Latency                   float64 `json:"latency_seconds"`
				LastError                 string  `json:"last_error"`
				Pool                      struct {
					Max    int   `json:"max_open_connections"`
					Open   int   `json:"open_connections"`
					InUse  int   `json:"in_use"`
					Waited int64 `json:"wait_count"`
				}
			}
		}
		n.Stats("database", &stats)
		for _, s := range stats.Sources {
			state, lag := "serves", ""
			switch {
			case s.Lagging:
				state = "lagging"
			case !s.Healthy:
				state = "down"
			}
			if s.Role != "master" && s.LagTime >= 0 {
				lag = seconds(s.LagTime)
			}
			rows = append(rows, []any{n.Name, s.Role, cmp.Or(s.Server, s.Address), state, lag, seconds(s.Latency),
				fmt.Sprintf("%d used, %d open of %d", s.Pool.InUse, s.Pool.Open, s.Pool.Max), s.Pool.Waited, s.LastError})
		}
		return rows
	})
}

func schedules(ctx context.Context, args []string, out io.Writer) int {
	first := true
	return table(ctx, args, out, "jobs", "jobs", []any{"SCHEDULE", "RULE", "NEXT", "LAST", "RESULT"}, func(_ console.Status, n console.NodeStatus) (rows [][]any) {
		var stats struct {
			Schedules []struct {
				Name, Spec string
				Paused     bool
				NoWorker   bool `json:"no_worker"`
				Next, Last time.Time
				LastState  string `json:"last_state"`
			}
		}
		if !first || !n.Stats("jobs", &stats) {
			return nil
		}
		first = false // they are the cluster's: everybody says the same
		for _, s := range stats.Schedules {
			next := at(s.Next)
			switch {
			case s.Paused:
				next = "paused"
			case s.NoWorker:
				next += " (no worker)"
			}
			rows = append(rows, []any{s.Name, s.Spec, next, at(s.Last), s.LastState})
		}
		return rows
	})
}

func sockets(ctx context.Context, args []string, out io.Writer) int {
	head := []any{"NODE", "SOCKETS", "USERS", "TOPICS", "PUBLISHED", "DELIVERED", "RESUMED", "GAPS", "TOO SLOW", "REFUSED", "REPLICATION"}
	return table(ctx, args, out, "ws", "sockets", head, func(_ console.Status, n console.NodeStatus) [][]any {
		var s struct {
			Settled                                                    bool
			Conns, Users, Topics                                       int
			Published, Delivered, Resumed, Gaps, Behind, Refused, Solo uint64
		}
		if !n.Stats("sockets", &s) {
			return nil
		}
		replication := "complete"
		if !s.Settled {
			replication = "in progress: stop no server yet"
		}
		return [][]any{{n.Name, s.Conns, s.Users, s.Topics, s.Published, s.Delivered, s.Resumed, s.Gaps, s.Behind, s.Refused, replication}}
	})
}

func seconds(s float64) string {
	d := time.Duration(s * float64(time.Second))
	if d > 10*time.Millisecond {
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Microsecond).String()
}

func ago(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return time.Since(t).Round(time.Second).String() + " ago"
}

func at(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return t.Local().Format(time.DateTime)
}

func fileStores(ctx context.Context, args []string, out io.Writer) int {
	head := []any{"NODE", "STORE", "PUTS", "GETS", "FAILURES", "STORED", "READ", "FINDING"}
	return table(ctx, args, out, "files", "files", head, func(_ console.Status, n console.NodeStatus) [][]any {
		var s struct {
			Puts, Gets, Failures int64
			BytesIn              int64 `json:"bytes_in"`
			BytesOut             int64 `json:"bytes_out"`
		}
		if !n.Stats("files", &s) {
			return nil
		}
		level, finding := "", ""
		for _, c := range n.Cards {
			if c.Name == "files" {
				level, finding = c.Level, c.Error
			}
		}
		return [][]any{{n.Name, level, s.Puts, s.Gets, s.Failures, size(s.BytesIn), size(s.BytesOut), finding}}
	})
}

// fileCommand is a command that works on stores itself, without a server.
func fileCommand(name string) func(ctx context.Context, args []string, out io.Writer) int {
	return func(ctx context.Context, args []string, out io.Writer) int {
		return files(ctx, append([]string{name}, args...), out)
	}
}
