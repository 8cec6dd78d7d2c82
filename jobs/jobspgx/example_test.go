package jobspgx_test

import (
	"context"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/jobspgx"
)

// SendReceipt is the input of a job.
type SendReceipt struct{ Order int64 }

func (SendReceipt) Kind() string { return "send_receipt" }

// This example needs a PostgreSQL server with a table of orders.
func ExampleEnqueue() {
	ctx := context.Background()
	cfg, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	cfg.MaxConns = 16

	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	db, err := nines.WrapDB(ctx, stdlib.OpenDBFromPool(pool))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	runner, err := jobs.New(jobs.Config{DB: db})
	if err != nil {
		log.Fatal(err)
	}
	if err := runner.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	// The order and its job commit together.
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		var order int64
		err := tx.QueryRow(ctx, `INSERT INTO orders DEFAULT VALUES RETURNING id`).Scan(&order)
		if err != nil {
			return err
		}
		_, err = jobspgx.Enqueue(ctx, runner, tx, SendReceipt{Order: order}, nil)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
