//go:build linux

package soak

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/jobs"
)

const (
	poisonStatus   = 86 // the exit status of a process that the poison job has ended
	poisonAttempts = 2

	signalPoison  = syscall.SIGUSR1 // enqueues the poison job
	signalExhaust = syscall.SIGUSR2 // takes all connections to the master, or returns them
)

// TestMain runs a chat server with the workload below if it is called like "chat serve".
func TestMain(m *testing.M) {
	if len(os.Args) != 4 || os.Args[1] != "serve" {
		status := m.Run()
		fmt.Print(lastLine)
		os.Exit(status)
	}
	term, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := server.Run(context.Background(), term.Done(), settings.Source{Path: os.Args[3]},
		server.Options{Reload: notify(syscall.SIGHUP), Extend: addWorkload})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func notify(signals ...os.Signal) <-chan os.Signal {
	c := make(chan os.Signal, 4)
	signal.Notify(c, signals...)
	return c
}

type (
	slot   struct{}
	poison struct{}
)

func (slot) Kind() string   { return "slot" }
func (poison) Kind() string { return "poison" }

// workload adds a schedule and fenced writes to chat, which leave rows for the checker, and a
// cached entry.
type workload struct {
	db      *dbrouter.Master
	elector *election.Elector
	runner  *jobs.Runner
	entry   http.Handler
	signals <-chan os.Signal
}

func addWorkload(db *dbrouter.Router, node *cluster.Node, e *election.Elector, r *jobs.Runner) (func(context.Context) error, error) {
	entry, err := entryHandler(db.Master(), node)
	if err != nil {
		return nil, err
	}
	w := &workload{db.Master(), e, r, entry, notify(signalPoison, signalExhaust)}
	if err := jobs.AddWorker(r, w.runSlot, nil); err != nil {
		return nil, err
	}
	crash := func(context.Context, *jobs.Job[poison]) error {
		os.Exit(poisonStatus)
		return nil
	}
	if err := jobs.AddWorker(r, crash, nil); err != nil {
		return nil, err
	}
	options := &jobs.ScheduleOptions{CatchUp: jobs.All(1000), Overlap: jobs.OverlapAllow}
	return w.run, r.Schedule("slot", jobs.Every(time.Second), slot{}, options)
}

func (w *workload) run(ctx context.Context) error {
	listener, err := net.Listen("tcp", workloadPort)
	if err != nil {
		return err
	}
	web := &http.Server{Handler: w.entry}
	defer web.Close()
	go web.Serve(listener)
	go w.obeySignals(ctx)
	return w.elector.LeadFenced(ctx, w.write)
}

func (w *workload) runSlot(ctx context.Context, job *jobs.Job[slot]) error {
	tx, err := w.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, w.db.Rebind(`INSERT INTO soak_slots VALUES (?)`), job.Slot.Unix()); err != nil {
		return err
	}
	if err := job.CompleteTx(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

// write attempts one more write after its term has ended, so only the fence keeps terms apart.
func (w *workload) write(ctx context.Context, term uint64) error {
	for ctx.Err() == nil {
		time.Sleep(200 * time.Millisecond)
		late, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		if tx, err := w.db.BeginTx(late, nil); err == nil {
			insert := w.db.Rebind(`INSERT INTO soak_writes (term, node) VALUES (?, ?)`)
			if _, err := tx.ExecContext(late, insert, term, fmt.Sprint(os.Getpid())); err == nil {
				_ = w.elector.Commit(late, tx, term) // the checker judges what was committed
			}
			_ = tx.Rollback()
		}
		cancel()
	}
	return nil
}

func (w *workload) obeySignals(ctx context.Context) {
	for {
		if <-w.signals == signalPoison {
			if _, err := w.runner.Enqueue(ctx, poison{}, &jobs.EnqueueOptions{MaxAttempts: poisonAttempts}); err != nil {
				fmt.Fprintln(os.Stderr, "enqueue the poison job:", err)
			}
			continue
		}
		held, release := context.WithCancel(ctx)
		for range w.db.MaxOpenConns() {
			go func() {
				if conn, err := w.db.Conn(held); err == nil {
					<-held.Done()
					_ = conn.Close()
				}
			}()
		}
		<-w.signals
		release()
	}
}
