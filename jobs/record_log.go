package jobs

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"time"
)

// maxUnwrittenLines bounds the goroutines of a resultLog. Beyond it results wait for the log,
// because dropping lines would also lose those of a log that is only slow.
const maxUnwrittenLines = 1000

// A resultLog writes the lines about the results of single jobs. One goroutine records all results,
// and a log that blocks, as a full pipe does, must not stop it.
type resultLog struct {
	log       *slog.Logger
	unwritten chan slog.Record // nil before detach
	writing   chan struct{}    // holds a token while a line is written
	writers   sync.WaitGroup
}

// detach has the later lines written in the background, and returns a function that waits for them.
// Step does not call it, so that its lines keep their places among those of its workers.
func (l *resultLog) detach() (wait func()) {
	l.unwritten = make(chan slog.Record, maxUnwrittenLines)
	l.writing = make(chan struct{}, 1)
	return l.writers.Wait
}

func (l *resultLog) add(level slog.Level, msg string, attrs ...any) {
	ctx := context.Background()
	if !l.log.Enabled(ctx, level) {
		return
	}

	var caller [1]uintptr
	runtime.Callers(2, caller[:])
	line := slog.NewRecord(time.Now(), level, msg, caller[0])
	line.Add(attrs...)

	if l.unwritten == nil {
		_ = l.log.Handler().Handle(ctx, line)
		return
	}

	// Only one writer is in the handler at a time, and each takes the oldest line. If they all
	// waited in the handler, the program's own lines would wait behind them.
	l.unwritten <- line
	l.writers.Go(func() {
		l.writing <- struct{}{}
		defer func() { <-l.writing }()
		_ = l.log.Handler().Handle(ctx, <-l.unwritten)
	})
}
