package election_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/election/electiontest"
)

// Both nodes accept requests, and the leader serves all of them.
func ExampleElector_Proxy() {
	db, remove := open()
	defer remove()
	ctx := context.Background()
	cluster := electiontest.New() // in a program: a *cluster.Node in each process
	var servers []*httptest.Server
	for _, id := range []string{"node-1", "node-2"} {
		e, err := election.New(election.Config{
			Members: cluster.Join(id), DB: db, NonCandidate: id == "node-2", Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			panic(err)
		}
		app := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "served by", id) })
		server := httptest.NewServer(e.Proxy(app, nil))
		defer server.Close()
		servers = append(servers, server)
		go e.Run(ctx)
		defer e.Shutdown(ctx)
	}
	for _, server := range servers {
		res, err := http.Get(server.URL)
		if err != nil {
			panic(err)
		}
		io.Copy(os.Stdout, res.Body)
		res.Body.Close()
	}
	// Output:
	// served by node-1
	// served by node-1
}
