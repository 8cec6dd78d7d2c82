package main

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/jobs"
)

// This file has one small application, written with each library.

const (
	insertOrder = `INSERT INTO orders VALUES ($1, 0)`
	shipOrder   = `UPDATE orders SET shipped=shipped+1 WHERE id=$1`
)

var errOutOfStock = errors.New("out of stock")

// shipment is the application's job. It has one attempt.
type shipment struct {
	Order int
	At    time.Time // the start of its request
	// Worker is "output", "fail" or "complete", which updates the order and completes the job in
	// one transaction.
	Worker string
}

func (shipment) Kind() string { return "shipment" }

// A shopNode is a running node of the application.
type shopNode struct {
	request func(shipment) error // inserts the order and its job in one transaction
	fill    func([]shipment)     // enqueues in bulk
	// unfinished is a query for the number of jobs that have no recorded result.
	unfinished string
}

// These are the numbers of jobs that a node may run at once.
const (
	fewWorkers  = 100  // the default of nines
	manyWorkers = 2000 // the setting of River's own benchmark
)

// usualWorkers returns the workers that a party has unless a row's name gives their number.
func usualWorkers(party string) int {
	if party == "river tuned" {
		return manyWorkers
	}
	return fewWorkers
}

// startShopNode runs a node until t ends. Its workers call started first.
func startShopNode(t *labTB, s *durableServer, party string, limit int, started func(shipment)) shopNode {
	switch party {
	case "ours":
		return startOurShop(t, s, limit, 0, started)
	case "interval":
		return startOurShop(t, s, limit, 100*time.Millisecond, started)
	}
	return startRiverShop(t, s, limit, party == "river tuned", started)
}

func startOurShop(t *labTB, s *durableServer, limit int, claimInterval time.Duration, started func(shipment)) shopNode {
	ctx, cancel := context.WithCancel(context.Background())
	db := s.open(t)
	inTx := func(ctx context.Context, statement string, order int, then func(*sql.Tx) error) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()

		if s.driver == "mysql" {
			statement = strings.Replace(statement, "$1", "?", 1)
		}
		if _, err := tx.ExecContext(ctx, statement, order); err != nil {
			return err
		}
		if err := then(tx); err != nil {
			return err
		}
		return tx.Commit()
	}

	app := got(ha.Open(ctx, db, "bench", &ha.Options{Logger: slog.New(slog.DiscardHandler)}))
	runner := got(app.Jobs(&jobs.Config{Queues: map[string]int{"default": limit}, ClaimInterval: claimInterval}))
	got(0, runner.Migrate(ctx))
	got(0, jobs.AddWorker(runner, func(ctx context.Context, job *jobs.Job[shipment]) error {
		started(job.Args)
		switch job.Args.Worker {
		case "output":
			return job.SetOutput(job.Args.Order)
		case "fail":
			return errOutOfStock
		}
		return inTx(ctx, shipOrder, job.Args.Order, func(tx *sql.Tx) error { return job.CompleteTx(ctx, tx) })
	}, &jobs.WorkerOptions{MaxAttempts: 1}))

	var running sync.WaitGroup
	running.Go(func() { _ = app.Run(ctx, nines.Config{}) })
	t.Cleanup(func() { cancel(); running.Wait() })

	return shopNode{
		request: func(job shipment) error {
			return inTx(ctx, insertOrder, job.Order, func(tx *sql.Tx) error {
				_, err := runner.EnqueueTx(ctx, tx, job, nil)
				return err
			})
		},
		fill: func(all []shipment) {
			batch := make([]jobs.Args, len(all))
			for i, job := range all {
				batch[i] = job
			}
			got(runner.EnqueueMany(ctx, batch, nil))
		},
		unfinished: `SELECT count(*) FROM nines_jobs WHERE state=1 OR state=2`,
	}
}

func startRiverShop(t *labTB, s *durableServer, limit int, tuned bool, started func(shipment)) shopNode {
	ctx := context.Background()
	pool := got(pgxpool.NewWithConfig(ctx, s.pgxConfig()))
	t.Cleanup(pool.Close)
	inTx := func(ctx context.Context, statement string, order int, then func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, statement, order); err != nil {
				return err
			}
			return then(tx)
		})
	}

	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, job *river.Job[shipment]) error {
		started(job.Args)
		switch job.Args.Worker {
		case "output":
			return river.RecordOutput(ctx, job.Args.Order)
		case "fail":
			return errOutOfStock
		}
		return inTx(ctx, shipOrder, job.Args.Order, func(tx pgx.Tx) error {
			_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job)
			return err
		})
	}))

	b := riverBench[pgxTx]{driver: riverpgxv5.New(pool)}
	b.migrate()
	client := b.clientOf(workers, limit, tuned)
	got(0, client.Start(ctx))
	t.Cleanup(func() { _ = client.Stop(ctx) })

	once := &river.InsertOpts{MaxAttempts: 1}
	return shopNode{
		request: func(job shipment) error {
			return inTx(ctx, insertOrder, job.Order, func(tx pgx.Tx) error {
				_, err := client.InsertTx(ctx, tx, job, once)
				return err
			})
		},
		fill: func(all []shipment) {
			batch := make([]river.InsertManyParams, len(all))
			for i, job := range all {
				batch[i] = river.InsertManyParams{Args: job, InsertOpts: once}
			}
			got(client.InsertManyFast(ctx, batch))
		},
		unfinished: `SELECT count(*) FROM river_job WHERE state IN ('available','running')`,
	}
}
