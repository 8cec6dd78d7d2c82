package ha_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/nines-go/nines/ha"
)

func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	pool, err := sql.Open("sqlite", dir+"/app.db?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)")
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	app, err := ha.Open(ctx, pool, "notify", nil)
	if err != nil {
		log.Fatal(err)
	}
	app.Every("report", time.Second, func(context.Context) error {
		stop() // as SIGTERM would
		return nil
	})
	fmt.Println("stopped:", app.Serve(ctx, &http.Server{Addr: "localhost:0"}))
	// Output: stopped: <nil>
}
