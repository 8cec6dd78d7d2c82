package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/nines-go/nines/cluster/console"
)

func leader(ctx context.Context, args []string, out io.Writer) int {
	return program.Table(ctx, args, out, "leader", "leader", []any{"SEEN BY", "LEADER", "TERM", "SINCE", "WHY"}, func(doc console.Status, n console.NodeStatus) [][]any {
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
	return program.Table(ctx, args, out, "db", "database", head, func(_ console.Status, n console.NodeStatus) (rows [][]any) {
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
			state := "serves"
			lag := ""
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

func sockets(ctx context.Context, args []string, out io.Writer) int {
	head := []any{"NODE", "SOCKETS", "USERS", "TOPICS", "PUBLISHED", "DELIVERED", "RESUMED", "GAPS", "TOO SLOW", "REFUSED", "REPLICATION"}
	return program.Table(ctx, args, out, "ws", "sockets", head, func(_ console.Status, n console.NodeStatus) [][]any {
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

func fileStores(ctx context.Context, args []string, out io.Writer) int {
	head := []any{"NODE", "STORE", "PUTS", "GETS", "FAILURES", "STORED", "READ", "FINDING"}
	return program.Table(ctx, args, out, "files", "files", head, func(_ console.Status, n console.NodeStatus) [][]any {
		var s struct {
			Puts, Gets, Failures int64
			BytesIn              int64 `json:"bytes_in"`
			BytesOut             int64 `json:"bytes_out"`
		}
		if !n.Stats("files", &s) {
			return nil
		}

		level := ""
		finding := ""
		for _, c := range n.Cards {
			if c.Name == "files" {
				level = c.Level
				finding = c.Error
			}
		}
		return [][]any{{n.Name, level, s.Puts, s.Gets, s.Failures, size(s.BytesIn), size(s.BytesOut), finding}}
	})
}

// fileCommand returns a subcommand of "chat files", which opens the stores itself and needs no
// server.
func fileCommand(name string) func(ctx context.Context, args []string, out io.Writer) int {
	return func(ctx context.Context, args []string, out io.Writer) int {
		return files(ctx, append([]string{name}, args...), out)
	}
}
