// This program is compiled against the release. It serves a hub on the NATS server named by its
// argument, prints the hub's URL, and exits when its standard input closes.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"os"

	"github.com/nats-io/nats.go"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/natsbroker"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx := context.Background()
	var hub *wsfanout.Hub
	hub = must(wsfanout.New(wsfanout.Config{
		Transport:    wsfanouttest.NewNetwork().Join("released"),
		Broker:       must(natsbroker.Open(ctx, natsbroker.Config{Conn: must(nats.Connect(os.Args[1]))})),
		Authenticate: wsfanouttest.ByUser,
		Authorize:    func(context.Context, wsfanout.Identity, string) error { return nil },
		OnMessage: func(ctx context.Context, _ *wsfanout.Conn, topic string, data []byte) error {
			_, err := hub.Publish(ctx, topic, data, nil)
			return err
		},
	}))
	go hub.Run(ctx)
	fmt.Println(httptest.NewServer(hub).URL)
	io.Copy(io.Discard, os.Stdin)
}
