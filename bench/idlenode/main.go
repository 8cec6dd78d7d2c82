// Command idlenode is a node with keys and default settings that joins those at its arguments. It
// responds to each line of its standard input with its view, and ends when that does. It is a
// program of its own so that its memory has nothing of the peers in it.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"log"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster"
)

func main() {
	var changes atomic.Int64
	n, err := cluster.New(cluster.Config{
		ClusterName: "bench", Keys: [][]byte{bytes.Repeat([]byte{7}, 32)}, BindAddr: "127.0.0.1:0",
		Discovery: cluster.StaticDiscovery(os.Args[1:]...), Logger: slog.New(slog.DiscardHandler),
		Network: countingNetwork{},
		Hooks:   cluster.Hooks{MemberChanged: func(cluster.Member) { changes.Add(1) }},
	})
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(n.Run(context.Background())) }()
	if err := n.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var death time.Time
		for _, e := range n.Events() {
			if e.Kind == cluster.EventDead {
				death = e.At
			}
		}
		if err := json.NewEncoder(os.Stdout).Encode(map[string]any{
			"Addr": n.Addr(), "Alive": len(n.Alive()), "Death": death,
			"Green": n.Status().Level == cluster.Green, "Changes": changes.Load(), "Sent": sent.Load(),
		}); err != nil {
			log.Fatal(err)
		}
	}
}
