// This program is compiled against the previous release. It serves a hub on the NATS server named by
// its argument and prints the hub's URL. Each line of its standard input is a JSON list of messages,
// which it publishes concurrently before it prints "published". It exits when the input closes.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http/httptest"
	"os"
	"sync"
	"time"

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

type message struct {
	Topic, ID   string
	Data        []byte
	ExceptUsers []string
}

func main() {
	ctx := context.Background()
	conn := must(nats.Connect(os.Args[1], nats.Timeout(time.Minute)))
	hub := must(wsfanout.New(wsfanout.Config{
		Transport:    wsfanouttest.NewNetwork().Join(nats.NewInbox()),
		Broker:       must(natsbroker.Open(ctx, natsbroker.Config{Conn: conn, MaxPerTopic: 500})),
		Authenticate: wsfanouttest.ByUser,
		Authorize:    func(context.Context, wsfanout.Identity, string) error { return nil },
	}))
	go func() { log.Fatal(hub.Run(ctx)) }()
	for deadline := time.Now().Add(time.Minute); hub.Check(ctx) != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			log.Fatal(hub.Check(ctx))
		}
	}
	fmt.Println(httptest.NewServer(hub).URL)

	for input := json.NewDecoder(os.Stdin); input.More(); {
		var messages []message
		must(0, input.Decode(&messages))
		var wg sync.WaitGroup
		for _, m := range messages {
			wg.Go(func() {
				must(hub.Publish(ctx, m.Topic, m.Data, &wsfanout.PublishOptions{ID: m.ID, ExceptUsers: m.ExceptUsers}))
			})
		}
		wg.Wait()
		fmt.Println("published")
	}
}
