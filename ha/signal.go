package ha

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Package signal starts its goroutines at its first use. If that were a Migrate inside a
// testing/synctest bubble, they would belong to the bubble and crash the program's test.
func init() {
	unused := make(chan os.Signal, 1)
	signal.Notify(unused, syscall.SIGALRM)
	signal.Stop(unused)
}

// deferSignal calls fn, and holds back a SIGINT or SIGTERM until that has returned. The signal
// cancels the context of fn. A second one has its usual effect at once.
func (a *App) deferSignal(ctx context.Context, fn func(context.Context) error) error {
	signals := make(chan os.Signal, 1)
	for _, s := range slices.DeleteFunc([]os.Signal{os.Interrupt, syscall.SIGTERM}, signal.Ignored) {
		signal.Notify(signals, s)
	}
	stop := sync.OnceFunc(func() {
		signal.Stop(signals)
		close(signals)
	})

	work, cancel := context.WithCancel(ctx)
	defer cancel()
	var received os.Signal
	var watching sync.WaitGroup
	watching.Go(func() {
		if received = <-signals; received != nil {
			stop()
			cancel()
			a.log.Info("ha: ending the migration and releasing its lock; a second signal stops at once", "signal", received)
		}
	})

	defer stop() // fn may panic.
	err := fn(work)
	stop()
	watching.Wait()

	if received == nil {
		return err
	}
	a.flushLogs()

	// If the program or Serve has received the signal too, a repeat would count as a second signal.
	if a.sawSignal(ctx) {
		return err
	}

	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Signal(received) // Windows cannot do that, so there the error ends the program.
	}
	return fmt.Errorf("ha: Migrate: interrupted by the signal %q: %w", received, context.Canceled)
}

// sawSignal reports whether the signal has ended ctx or the context of Serve or Run. Another goroutine
// ends such a context, which takes a moment on a busy machine.
func (a *App) sawSignal(ctx context.Context) bool {
	a.mu.Lock()
	stopping := a.stopping
	a.mu.Unlock()
	if ctx.Done() == nil && stopping == nil {
		return false
	}

	select {
	case <-ctx.Done():
	case <-stopping:
	case <-time.After(time.Second):
		return false
	}
	return true
}
