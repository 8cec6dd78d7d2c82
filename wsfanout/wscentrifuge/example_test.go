package wscentrifuge_test

import (
	"context"
	"log"
	"net/http"
	"time"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
)

func ExampleHandler() {
	hub, err := wsfanout.New(wsfanout.Config{
		AuthenticateFrame: func(context.Context, []byte) (wsfanout.Identity, error) {
			return wsfanout.Identity{}, nil // Everyone may connect.
		},
		Authorize: func(_ context.Context, _ wsfanout.Identity, topic string) error {
			if topic != "news" {
				return wsfanout.ErrForbidden
			}
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /connection/websocket", wscentrifuge.Handler(hub))
	server := &http.Server{Addr: ":8080", Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	if err := nines.Run(context.Background(), nines.Config{Server: server, Parts: []any{hub}}); err != nil {
		log.Fatal(err)
	}
}
