package kv_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster/kv"
)

func Example() {
	ctx := context.Background()
	plain, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer plain.Close()
	plain.SetMaxOpenConns(1) // each connection would get its own database
	db, err := nines.WrapDB(ctx, plain)
	if err != nil {
		log.Fatal(err)
	}
	values, err := kv.Open(ctx, kv.Config{DB: db})
	if err != nil {
		log.Fatal(err)
	}

	resets := values.Namespace("password resets")
	if err := resets.Set(ctx, "the token", []byte("ann"), time.Hour); err != nil {
		log.Fatal(err)
	}
	for range 2 {
		user, err := resets.Take(ctx, "the token")
		fmt.Printf("%q %v\n", user, err)
	}
	// Output:
	// "ann" <nil>
	// "" kv: no such value
}
