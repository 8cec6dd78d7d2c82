package main

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"net/http"
	"strconv"

	"github.com/nines-go/nines/wsfanout"
)

// addMessages publishes to a topic of this node's, and through the outbox to a shared one. The
// drills subscribe to all of them over WebSockets.
func (p *program) addMessages(ctx context.Context) {
	hub := must(p.app.Hub(&wsfanout.Config{
		Authenticate: func(*http.Request) (wsfanout.Identity, error) { return wsfanout.Identity{User: "reader"}, nil },
		Authorize:    func(context.Context, wsfanout.Identity, string) error { return nil },
	}))
	p.mux.Handle("/ws", hub)
	p.onEveryNode("publish", func(ctx context.Context, r *record) error {
		_, err := hub.Publish(ctx, p.Name, []byte(strconv.Quote(r.Name)), nil)
		return err
	})

	box := must(p.app.Outbox(ctx, nil))
	p.onWebNodes("commit", func(ctx context.Context, r *record) error {
		if rand.N(5) == 0 {
			// This message is rolled back, so no subscriber may get it.
			err := p.inTx(ctx, func(tx *sql.Tx) error { return box.Publish(ctx, tx, "outbox", []byte(`"undone"`), nil) })
			if err != nil {
				return err
			}
		}
		return p.inTx(ctx, func(tx *sql.Tx) error {
			if err := insert(ctx, tx, "commit", r.Name, 0); err != nil {
				return err
			}
			if err := box.Publish(ctx, tx, "outbox", []byte(strconv.Quote(r.Name)), nil); err != nil {
				return err
			}
			return tx.Commit()
		})
	})
}
