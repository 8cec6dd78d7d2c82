package nines_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"

	"github.com/nines-go/nines"
)

// Run serves HTTP and runs the parts until the context ends, and then stops them in order. A real
// program gets its context from signal.NotifyContext, and lists its node, hub and runner as parts.
func ExampleRun() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	poller := func(ctx context.Context) error {
		fmt.Println("the part is running")
		stop() // This stands in for SIGTERM.
		<-ctx.Done()
		fmt.Println("the part has stopped")
		return nil
	}
	err := nines.Run(ctx, nines.Config{
		Server: &http.Server{Addr: "127.0.0.1:0", Handler: http.NotFoundHandler()},
		Parts:  []any{poller},
	})
	fmt.Println("Run returned", err)
	// Output:
	// the part is running
	// the part has stopped
	// Run returned <nil>
}

// WrapDB lets the packages use a connection pool that the application already has.
func ExampleWrapDB() {
	pool, err := sql.Open("pgx", "postgres://localhost/app") // The program imports the driver.
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	pool.SetMaxOpenConns(16)
	pool.SetMaxIdleConns(16)

	db, err := nines.WrapDB(context.Background(), pool)
	if err != nil {
		log.Fatal(err)
	}
	// Pass db as jobs.Config.DB, as election.Config.DB or to cluster.SQLDiscovery.
	fmt.Println(db.DriverName())
}
