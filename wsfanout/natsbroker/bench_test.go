package natsbroker_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/natsbroker"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

// rate returns the publishes per second that concurrent callers achieve in half a second.
func rate(b *testing.B, s *wsfanouttest.Server, publishers, topics int) float64 {
	start, data := time.Now(), make([]byte, 128)
	var done atomic.Int64
	var wg sync.WaitGroup
	for i := range publishers {
		topic := fmt.Sprint("room", i%topics)
		wg.Go(func() {
			for time.Since(start) < time.Second/2 {
				if _, err := s.Hub.Publish(b.Context(), topic, data, nil); err != nil {
					b.Error(err)
					return
				}
				done.Add(1)
			}
		})
	}
	wg.Wait()
	return float64(done.Load()) / time.Since(start).Seconds()
}

// BenchmarkAppend compares batched appends with one append per round trip, with the server 2 ms
// away. The server synchronizes each batch of an unreplicated file stream to disk, but not single
// messages. Replicated streams stage batches in memory, as memory streams do.
func BenchmarkAppend(b *testing.B) {
	for _, c := range []struct {
		storage            string
		publishers, topics int
	}{{"memory", 50, 1}, {"file", 50, 1}, {"file", 200, 1}, {"file", 1000, 100}} {
		b.Run(fmt.Sprintf("%s/publishers=%d/topics=%d", c.storage, c.publishers, c.topics), func(b *testing.B) {
			s := serve(b, b.TempDir(), -1, true)
			link := newCable(b, s.Addr().String(), time.Millisecond)
			broker := open(b, natsbroker.Config{Conn: dial(b, link.addr), Memory: c.storage == "memory"})
			batching := startHubOn(b, broker)
			plain := startHubOn(b, struct{ wsfanout.Broker }{broker}) // hides AppendBatch
			var batched, single float64
			for b.Loop() {
				single += rate(b, plain, c.publishers, c.topics)
				batched += rate(b, batching, c.publishers, c.topics)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(single/float64(b.N), "single/s")
			b.ReportMetric(batched/float64(b.N), "batched/s")
			b.ReportMetric(batched/single, "ratio")
		})
	}
}
