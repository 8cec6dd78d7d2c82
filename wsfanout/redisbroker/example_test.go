package redisbroker_test

import (
	"context"
	"log"

	"github.com/redis/go-redis/v9"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/redisbroker"
)

func Example() {
	ctx := context.Background()
	rdb := redis.NewClient(&redis.Options{Addr: "localhost:6379"})
	defer rdb.Close()
	broker, err := redisbroker.Open(ctx, redisbroker.Config{Client: rdb})
	if err != nil {
		log.Fatal(err)
	}
	defer broker.Close()

	hub, err := wsfanout.New(wsfanout.Config{Broker: broker})
	if err != nil {
		log.Fatal(err)
	}
	go hub.Run(ctx)
	defer hub.Shutdown(ctx)
	if _, err := hub.Publish(ctx, "news", []byte("hello"), nil); err != nil {
		log.Print(err)
	}
}
