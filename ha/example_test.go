package ha_test

import (
	"context"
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

	app, err := ha.Connect(ctx, "sqlite", dir+"/app.db", "notify", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer app.Close()

	app.Every("report", time.Second, func(context.Context) error {
		stop() // as SIGTERM would
		return nil
	})
	fmt.Println("stopped:", app.Serve(ctx, &http.Server{Addr: "localhost:0"}))
	// Output: stopped: <nil>
}
