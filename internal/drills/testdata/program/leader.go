package main

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/nines-go/nines/election"
)

// leadInterval is how often a leader records that it leads, which costs no statement.
const leadInterval = 200 * time.Millisecond

func (p *program) addLeader(context.Context) {
	p.elector = must(p.app.Elector(nil))
	lead := func(ctx context.Context, term uint64) error {
		for start := p.now(); ctx.Err() == nil; start = p.now() {
			p.write(record{Op: "leader", Start: start, Value: int64(term)})
			sleep(ctx, leadInterval)
		}
		return nil
	}
	leadFenced := func(ctx context.Context, term uint64) error {
		write := func(ctx context.Context, r *record) error { return p.writeFenced(ctx, r.Name, term, nil) }
		for live := true; live; live = sleep(ctx, p.Interval) {
			p.request(ctx, probe{"fenced", write})
		}
		return nil
	}
	check(p.app.Add(
		func(ctx context.Context) error { return p.elector.Lead(ctx, lead) },
		func(ctx context.Context) error { return p.elector.LeadFenced(ctx, leadFenced) },
	))
	if p.isWeb() {
		p.mux.Handle("/leader", p.elector.Proxy(p.recordRequests("proxied"), nil))
	}
	p.onWebNodes("proxy", func(ctx context.Context, r *record) error {
		_, err := p.get(ctx, "/leader?name="+r.Name)
		return err
	})
}

// recordRequests returns a handler that records each request, and responds with the node's ID.
func (p *program) recordRequests(op string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.write(record{Op: op, Start: p.now(), Name: r.FormValue("name")})
		_, _ = io.WriteString(w, p.app.Node().ID())
	})
}

// writeFenced adds a row to the ledger behind the leader's fence, so the row's ID must be lower
// than those of later terms. If pause is not nil, it is called between the fence and the write.
func (p *program) writeFenced(ctx context.Context, name string, term uint64, pause func(*sql.Tx)) error {
	return p.inTx(ctx, func(tx *sql.Tx) error {
		if err := p.elector.Fence(ctx, tx, term); err != nil {
			return err
		}
		if pause != nil {
			pause(tx)
		}
		if err := insert(ctx, tx, "fenced", name, term); err != nil {
			return err
		}
		return p.elector.Commit(ctx, tx, term)
	})
}

// addMutex takes one mutex that no other node wants, and writes under another that they share.
func (p *program) addMutex(context.Context) {
	p.ownMutex = must(p.app.Mutex(p.Name, nil))
	p.onWebNodes("trylock", func(ctx context.Context, _ *record) error {
		lock, err := p.ownMutex.TryLock(ctx)
		if errors.Is(err, election.ErrLocked) {
			return nil // An earlier Unlock has failed, and its lock has yet to expire.
		}
		if err != nil {
			return err
		}
		return lock.Unlock(ctx)
	})
	p.mutex = must(p.app.Mutex("import", nil))
	p.onWebNodes("mutex", func(ctx context.Context, r *record) error {
		lock, err := p.mutex.Lock(ctx)
		if err != nil {
			return err
		}
		return p.writeAndUnlock(ctx, r.Name, lock)
	})
}

// writeAndUnlock is like writeFenced, for a mutex. It also unlocks if the driver outlasts ctx.
func (p *program) writeAndUnlock(ctx context.Context, name string, lock *election.Lock) error {
	unlock := func() {
		ctx, cancel := p.withTimeout(context.WithoutCancel(ctx))
		defer cancel()
		_ = lock.Unlock(ctx) // After a failure, the lock expires.
	}
	defer unlock()
	defer context.AfterFunc(ctx, unlock)()
	return p.inTx(ctx, func(tx *sql.Tx) error {
		if err := lock.Fence(ctx, tx); err != nil {
			return err
		}
		if err := insert(ctx, tx, "mutex", name, lock.Token()); err != nil {
			return err
		}
		return tx.Commit()
	})
}
