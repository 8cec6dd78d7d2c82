package ha_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"sync"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/jobs"
)

// openExampleApp opens an App on a temporary SQLite file, as the package's example does.
func openExampleApp(ctx context.Context) (app *ha.App, cleanUp func()) {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	pool, err := sql.Open("sqlite", dir+"/app.db?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)&_txlock=immediate")
	if err != nil {
		log.Fatal(err)
	}
	app, err = ha.Open(ctx, pool, "example", nil)
	if err != nil {
		log.Fatal(err)
	}
	return app, func() {
		app.Close()
		pool.Close()
		os.RemoveAll(dir)
	}
}

// Welcome holds the arguments of a job.
type Welcome struct{ Email string }

func (Welcome) Kind() string { return "welcome" }

// A job runs on any node that has a worker for it. Welcome is a struct with a Kind method.
func ExampleApp_Jobs() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	app, cleanUp := openExampleApp(ctx) // calls ha.Open
	defer cleanUp()

	runner, err := app.Jobs(nil)
	if err != nil {
		log.Fatal(err)
	}
	err = jobs.AddWorker(runner, func(_ context.Context, job *jobs.Job[Welcome]) error {
		fmt.Println("welcome,", job.Args.Email)
		stop() // as SIGTERM would
		return nil
	}, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := runner.Enqueue(ctx, Welcome{Email: "ann@example.com"}, nil); err != nil {
		log.Fatal(err)
	}
	if err := app.Serve(ctx, nil); err != nil {
		log.Fatal(err)
	}
	// Output: welcome, ann@example.com
}

// The hub delivers a message to the subscribers on all nodes once its transaction has committed.
func ExampleApp_Outbox() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	app, cleanUp := openExampleApp(ctx) // calls ha.Open
	defer cleanUp()

	hub, err := app.Hub(nil)
	if err != nil {
		log.Fatal(err)
	}
	box, err := app.Outbox(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	placeOrder := func(ctx context.Context) error {
		tx, err := app.DB().BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		// Insert the order in the same transaction.
		if err := box.Publish(ctx, tx, "orders", []byte(`{"id":7}`), nil); err != nil {
			return err
		}
		return tx.Commit()
	}

	app.Add(func(ctx context.Context) error { // stands for the program's requests
		defer stop()
		orders, err := hub.Subscribe(ctx, "orders", nil)
		if err != nil {
			return err
		}
		defer orders.Close()
		if err := placeOrder(ctx); err != nil {
			return err
		}
		event, err := orders.Next(ctx)
		if err != nil {
			return err
		}
		fmt.Println(string(event.Data))
		return nil
	})
	if err := app.Serve(ctx, nil); err != nil {
		log.Fatal(err)
	}
	// Output: {"id":7}
}

// The program keeps its own cache, and a change evicts the entry on every node.
func ExampleApp_Invalidator() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	app, cleanUp := openExampleApp(ctx) // calls ha.Open
	defer cleanUp()

	database := map[string]string{"7": "Ann"}
	var names sync.Map
	inv, err := app.Invalidator(cache.InvalidatorConfig{
		Name:  "names",
		Evict: func(id string) { names.Delete(id) },
		Flush: names.Clear,
	})
	if err != nil {
		log.Fatal(err)
	}
	nameOf := func(id string) string {
		if inv.Usable() {
			if name, ok := names.Load(id); ok {
				return name.(string)
			}
		}
		keep := inv.BeginLoad(id)
		name := database[id]
		keep(func() { names.Store(id, name) }) // unless it was invalidated during the load
		return name
	}

	app.Add(func(ctx context.Context) error { // stands for the program's requests
		defer stop()
		fmt.Println(nameOf("7"))
		database["7"] = "Anne"
		if err := inv.Invalidate(ctx, "7"); err != nil { // after the commit
			return err
		}
		fmt.Println(nameOf("7"))
		return nil
	})
	if err := app.Serve(ctx, nil); err != nil {
		log.Fatal(err)
	}
	// Output:
	// Ann
	// Anne
}

// By default files are kept in the database, so every node can read what one has written.
func ExampleApp_Files() {
	ctx := context.Background()
	app, cleanUp := openExampleApp(ctx) // calls ha.Open
	defer cleanUp()

	files, err := app.Files(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := files.WriteFile(ctx, "notes/today.txt", []byte("Call Ann."), nil); err != nil {
		log.Fatal(err)
	}
	text, err := files.ReadFile(ctx, "notes/today.txt")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(text))
	// Output: Call Ann.
}

// One node at a time runs the loop. If that node ends, another takes over.
func ExampleApp_Elector() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	app, cleanUp := openExampleApp(ctx) // calls ha.Open
	defer cleanUp()

	elector, err := app.Elector(nil)
	if err != nil {
		log.Fatal(err)
	}
	announce := sync.OnceFunc(func() { fmt.Println("this node leads") })
	loop := func(ctx context.Context, term uint64) error { // is called for each leadership
		announce()
		stop()       // as SIGTERM would
		<-ctx.Done() // The context ends with the leadership.
		return nil
	}
	app.Add(func(ctx context.Context) error { return elector.Lead(ctx, loop) })
	if err := app.Serve(ctx, nil); err != nil {
		log.Fatal(err)
	}
	// Output: this node leads
}

// The URL of a build names the node that runs it, so any node can take the request.
func ExampleApp_Forwarder() {
	app, cleanUp := openExampleApp(context.Background()) // calls ha.Open
	defer cleanUp()

	builds, err := app.Forwarder("builds", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Authenticate here, because a client can name any node.
		fmt.Fprintln(w, "the log of build", r.PathValue("id"))
	}))
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/builds/{node}/{id}", func(w http.ResponseWriter, r *http.Request) {
		if err := builds.Serve(w, r, r.PathValue("node")); err != nil {
			http.Error(w, "no such build", http.StatusNotFound)
		}
	})

	for _, node := range []string{app.Node().ID(), "unknown"} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest("GET", "/builds/"+node+"/7", nil))
		fmt.Print(w.Code, " ", w.Body)
	}
	// Output:
	// 200 the log of build 7
	// 404 no such build
}
