package natsbroker_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/natsbroker"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx := context.Background()
	url, stop := startNATS()
	defer stop()
	conn, err := nats.Connect(url)
	check(err)
	defer conn.Close()

	broker, err := natsbroker.Open(ctx, natsbroker.Config{Conn: conn}) // Replicas: 3 in production
	check(err)
	defer broker.Close()

	network := wsfanouttest.NewNetwork()
	defer network.Close()
	hub, err := wsfanout.New(wsfanout.Config{
		Broker:       broker,
		Transport:    network.Join("a"),   // a *cluster.Node in production
		Authenticate: wsfanouttest.ByUser, // the application's session check in production
	})
	check(err)
	go hub.Run(ctx)
	defer hub.Shutdown(ctx)

	news, err := hub.Subscribe(ctx, "news", nil)
	check(err)
	defer news.Close()
	_, err = hub.Publish(ctx, "news", []byte("stored in JetStream"), nil)
	check(err)
	event, err := news.Next(ctx)
	check(err)
	fmt.Printf("%s\n", event.Data)
	// Output: stored in JetStream
}

// startNATS runs a NATS server with JetStream inside this process.
func startNATS() (url string, stop func()) {
	dir, err := os.MkdirTemp("", "nats")
	if err != nil {
		log.Fatal(err)
	}
	s, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: dir, NoSigs: true,
		JetStreamMaxStore: 1 << 30, JetStreamMaxMemory: 1 << 30, // the default of Config.MaxBytes
	})
	if err != nil {
		log.Fatal(err)
	}
	s.Start()
	if !s.ReadyForConnections(time.Minute) {
		log.Fatal("the NATS server has not started")
	}
	return s.ClientURL(), func() {
		s.Shutdown()
		s.WaitForShutdown()
		os.RemoveAll(dir)
	}
}
