package cluster_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
)

// A warningLog collects warnings and errors.
type warningLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warningLog) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (w *warningLog) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(line)
}

// take returns the lines since its last call.
func (w *warningLog) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.text.Reset()
	return w.text.String()
}

func TestPartitionIsLoggedButJoiningIsNot(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		var log warningLog
		join := func(name string) *running {
			return start(t, net.Discovery(), func(c *cluster.Config) {
				named(net, name)(c)
				c.Logger = log.logger()
			})
		}

		net.Delay(40*time.Millisecond, 60*time.Millisecond)
		var nodes []*running
		for _, name := range []string{"a", "b", "c"} {
			nodes = append(nodes, join(name))
			agree(t, nodes...)
			time.Sleep(5 * time.Second)
		}
		require.Empty(t, log.take())

		net.Partition([]string{"a", "b"}, []string{"c"}, []string{"d"})
		join("d")
		time.Sleep(30 * time.Second)
		lines := log.take()
		require.Regexp(t, "this node yields.* node=c", lines)
		require.Regexp(t, "this node yields.* node=d", lines, "it has started inside the partition")
	})
}

func TestShutdownWarnsOnlyOfPeersThatHaveNotFailed(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		var log warningLog
		nodes := group(t, 3, func(i int, c *cluster.Config) {
			place(net, c)
			if i == 0 {
				c.Logger = log.logger()
			}
		})
		leaver, blocked, lost := nodes[0], nodes[1], nodes[2]

		net.Partition([]string{"n0", "n1"}, []string{"n2"})
		require.NoError(t, leaver.TryPost(lost.ID(), "work", nil))
		agree(t, leaver, blocked)

		blocked.Handle("work", func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, nil
		})
		for range 200 {
			_ = leaver.TryPost(blocked.ID(), "work", make([]byte, 512<<10)) // until the queues are full
			time.Sleep(time.Millisecond)
		}

		log.take()
		require.NoError(t, leaver.Shutdown(t.Context()))
		lines := log.take()
		require.Regexp(t, "(?m)dropping messages.*"+blocked.ID(), lines)
		require.NotRegexp(t, "(?m)dropping messages.*"+lost.ID(), lines)
	})
}

// slowSeeds is a Discovery whose reads, with one tick, take as long as the shortest pause.
type slowSeeds struct{ cluster.Discovery }

func (d slowSeeds) Seeds(ctx context.Context, clusterName string) ([]cluster.Entry, error) {
	time.Sleep(750 * time.Millisecond)
	return d.Discovery.Seeds(ctx, clusterName)
}

func TestSlowStartIsNoPause(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		var log warningLog
		n := start(t, slowSeeds{net.Discovery()}, func(c *cluster.Config) {
			named(net, "a")(c)
			c.Logger = log.logger()
		})

		time.Sleep(5 * time.Second)
		agree(t, n)
		require.NotContains(t, log.take(), "paused")
	})
}
