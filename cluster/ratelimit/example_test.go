package ratelimit_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"time"

	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster/ratelimit"
)

func ExampleLimiter_Attempt() {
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
	limiter, err := ratelimit.Open(ctx, ratelimit.Config{DB: db, Timeout: time.Minute})
	if err != nil {
		log.Fatal(err)
	}

	limit := ratelimit.Limit{Key: "sign-in ann", Max: 2, Interval: time.Hour}
	for _, password := range []string{"wrong", "right", "right", "wrong", "right"} {
		result, err := limiter.Attempt(ctx, func() bool { return password == "right" }, limit)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(password, "checked:", result.Allowed)
	}
	// Output:
	// wrong checked: true
	// right checked: true
	// right checked: true
	// wrong checked: true
	// right checked: false
}
