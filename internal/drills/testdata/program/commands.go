package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"io"
	"os"
	"sync"
	"time"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/sqlstore"
)

// A command begins or finishes a piece of long work.
type command struct {
	Op     string
	Finish bool
	Length time.Duration // of the work's statement, if it has one
}

// A run is the execution of one command.
type run struct {
	*record
	length time.Duration
	begun  func()          // tells the drills that the work is in flight
	finish context.Context // ends when the work may finish
}

func (r run) pause() {
	r.begun()
	<-r.finish.Done()
}

var works = map[string]func(*program, context.Context, run) error{
	"transaction":  (*program).longTransaction,
	"statement":    (*program).longStatement,
	"download":     (*program).slowDownload,
	"export":       (*program).export,
	"flood":        (*program).flood,
	"hold fence":   (*program).holdFence,
	"hold mutex":   (*program).holdMutex,
	"lose service": (*program).loseService,
}

// readCommands reads standard input. It exits when that closes, so that no node outlives the
// drills.
func readCommands() <-chan command {
	commands := make(chan command, 2*len(works))
	go func() {
		for input := json.NewDecoder(os.Stdin); ; {
			var c command
			check(input.Decode(&c))
			commands <- c
		}
	}()
	return commands
}

func (p *program) obey(ctx context.Context, commands <-chan command) {
	ctx = dbrouter.WithQueryTimeout(ctx, 5*time.Minute)
	finishers := map[string]func(){}
	for c := range commands {
		if c.Finish {
			finishers[c.Op]()
			continue
		}
		finish, cancel := context.WithCancel(ctx)
		finishers[c.Op] = cancel
		begun := func() { p.write(record{Op: "begun", Start: p.now(), Name: c.Op}) }
		go p.record(c.Op, func(r *record) error { return works[c.Op](p, ctx, run{r, c.Length, begun, finish}) })
	}
}

// longTransaction reads, waits and writes. On SQLite it only reads, because a writer stops all
// others.
func (p *program) longTransaction(ctx context.Context, r run) error {
	readOnly := p.Driver == "sqlite"
	tx, err := p.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: readOnly})
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := tx.QueryRowContext(ctx, "SELECT count(*) FROM ledger").Scan(new(int)); err != nil {
		return err
	}
	r.pause()
	if !readOnly {
		if err := insert(ctx, tx, "transaction", r.Name, 0); err != nil {
			return err
		}
	}
	return tx.Commit()
}

func (p *program) longStatement(ctx context.Context, r run) error {
	r.begun()
	return p.sleepOnServer(ctx, p.db, r.length)
}

func (p *program) slowDownload(ctx context.Context, r run) error {
	const size = 1 << 20 // two chunks
	return p.download(ctx, r, p.files, size)
}

// export downloads a large file as a database user who may only read.
func (p *program) export(ctx context.Context, r run) error {
	const size = 40 << 20 // enough that a store might want the room back
	pool := must(sql.Open(p.Driver, p.ReaderDSN))
	defer pool.Close()
	store := must(sqlstore.Open(ctx, sqlstore.Config{DB: must(nines.WrapDB(ctx, pool))}))
	defer store.Close()
	return p.download(ctx, r, store, size)
}

// download begins to read a file from a store, replaces the file, waits, and reads the rest.
func (p *program) download(ctx context.Context, r run, from *filestore.Store, size int) error {
	content := make([]byte, size)
	rand.Read(content)
	if _, err := p.files.WriteFile(ctx, r.Name, content, nil); err != nil {
		return err
	}
	body, _, err := from.Get(ctx, r.Name, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	var got bytes.Buffer
	if _, err := io.CopyN(&got, body, 1); err != nil {
		return err
	}
	if _, err := p.files.WriteFile(ctx, r.Name, []byte("replaced"), nil); err != nil {
		return err
	}
	r.pause()
	_, err = io.Copy(&got, body)
	if err == nil && !bytes.Equal(got.Bytes(), content) {
		r.Wrong = "a download differs from its file"
	}
	return err
}

// flood keeps more requests in flight than the pool has connections. The drills have locked their
// table.
func (p *program) flood(ctx context.Context, r run) error {
	var requests sync.WaitGroup
	for range 2 * p.MaxConns {
		requests.Go(func() {
			for live := true; live; live = sleep(r.finish, p.Interval) {
				_ = p.record("order", func(*record) error {
					_, err := p.db.ExecContext(ctx, "DELETE FROM orders")
					return err
				})
			}
		})
	}
	r.begun()
	requests.Wait()
	return nil
}

// holdFence stays in a fenced transaction. It then tries to write, whatever has happened meanwhile.
func (p *program) holdFence(ctx context.Context, r run) error {
	state := p.elector.State()
	if !state.Leading {
		return election.ErrNotLeader
	}
	return p.writeFenced(ctx, r.Name, state.Term, func(tx *sql.Tx) {
		r.begun()
		_ = p.sleepOnServer(ctx, tx, r.length)
		<-r.finish.Done()
	})
}

// holdMutex is like holdFence, for the mutex.
func (p *program) holdMutex(ctx context.Context, r run) error {
	lock, err := p.mutex.Lock(ctx)
	if err != nil {
		return err
	}
	r.pause()
	return p.writeAndUnlock(ctx, r.Name, lock)
}

func (p *program) loseService(_ context.Context, r run) error {
	p.service.down.Store(true)
	defer p.service.down.Store(false)
	r.pause()
	return nil
}
