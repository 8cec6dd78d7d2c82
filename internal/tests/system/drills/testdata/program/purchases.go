package main

import (
	"context"
	"database/sql"
	"errors"
	"strconv"

	"github.com/nines-go/nines/jobs"
)

// undone is the name of all that is rolled back.
const undone = "undone"

var errUndone = errors.New("the program has rolled back")

// purchase commits a row, a job and a message together. Every other call first rolls back the same.
func (p *program) purchase(ctx context.Context, r *record) error {
	if p.purchases.Add(1)%2 == 1 {
		err := p.runTx(ctx, r, func(tx *sql.Tx) error {
			if err := p.writePurchase(ctx, tx, undone); err != nil {
				return err
			}
			return errUndone
		})
		if err != nil && !errors.Is(err, errUndone) {
			return err
		}
	}

	if err := p.runTx(ctx, r, func(tx *sql.Tx) error { return p.writePurchase(ctx, tx, r.Name) }); err != nil {
		return err
	}

	// The receipts have a topic of their own, so that Flush cannot hide a relay that is stuck.
	defer p.borrow()()
	_ = p.outbox.Flush(ctx, "receipts") // After a failure, the relay delivers the message.
	return nil
}

func (p *program) writePurchase(ctx context.Context, tx *sql.Tx, name string) error {
	if err := insert(ctx, tx, "purchase", name, 0); err != nil {
		return err
	}
	if _, err := p.runner.EnqueueTx(ctx, tx, task{Name: name}, &jobs.EnqueueOptions{Queue: p.Name}); err != nil {
		return err
	}
	return p.outbox.Publish(ctx, tx, "receipts", []byte(strconv.Quote(name)), nil)
}
