package servers

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/filestore/sqlstore"
	"github.com/nines-go/nines/internal/expiring/expiringtest"
)

func TestOnlyAStoreThatHasWrittenWarnsOfARefusedSweep(t *testing.T) {
	simulate(t, func(t *testing.T, db *nines.DB) {
		var writerLog, readerLog lockedLog
		writer := openWith(t, sqlstore.Config{DB: db, Logger: writerLog.logger()})
		write(t, writer, "k", random(2*chunk))
		write(t, writer, "k", []byte("replaced"))

		expiringtest.Exec(t, db, `PRAGMA query_only=ON`)
		reader := openWith(t, sqlstore.Config{DB: db, Logger: readerLog.logger()})
		requireContent(t, reader, "k", []byte("replaced"))
		time.Sleep(time.Hour)
		synctest.Wait()

		require.Contains(t, writerLog.String(), "cannot delete unused chunks")
		require.Empty(t, readerLog.String())
	})
}

// A lockedLog collects the lines of a logger.
type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *lockedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
