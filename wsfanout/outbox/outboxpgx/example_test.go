package outboxpgx_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
	"github.com/nines-go/nines/wsfanout/outbox/outboxpgx"
)

// This example needs a PostgreSQL database at DATABASE_URL.
func ExamplePublish() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx := context.Background()
	cfg, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	check(err)
	cfg.MaxConns = 16
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	check(err)
	defer pool.Close()
	db, err := nines.WrapDB(ctx, stdlib.OpenDBFromPool(pool))
	check(err)
	hub, err := wsfanout.New(wsfanout.Config{
		Authenticate: func(*http.Request) (wsfanout.Identity, error) {
			return wsfanout.Identity{}, wsfanout.ErrForbidden // this example has no clients
		},
	})
	check(err)
	go hub.Run(ctx)
	defer hub.Shutdown(ctx)
	box, err := outbox.Open(ctx, outbox.Config{DB: db, Hub: hub})
	check(err)
	go box.Run(ctx)
	defer box.Shutdown(ctx)

	check(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		return outboxpgx.Publish(ctx, box, tx, "orders", []byte(`{"order":7}`), nil)
	}))
	fmt.Println("the message is committed")
}
