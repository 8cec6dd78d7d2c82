package hapgx_test

import (
	"context"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/nines-go/nines/ha/hapgx"
)

// This example needs a PostgreSQL server with a table of tickets.
func ExampleOpen() {
	ctx := context.Background()
	cfg, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	cfg.MaxConns = 10
	cfg.ConnConfig.ConnectTimeout = 5 * time.Second

	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	app, err := hapgx.Open(ctx, pool, "desk", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer app.Close()

	app.Every("cleanup", time.Hour, func(ctx context.Context) error {
		_, err := pool.Exec(ctx, `DELETE FROM tickets WHERE closed_at < now() - interval '1 year'`)
		return err
	})
	if err := app.Serve(ctx, &http.Server{Addr: ":8080"}); err != nil {
		log.Print(err)
	}
}
