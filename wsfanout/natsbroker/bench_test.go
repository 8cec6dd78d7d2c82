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

// BenchmarkAppend compares batched appends with one append per round trip, on a file stream whose
// server is 2 ms away.
func BenchmarkAppend(b *testing.B) {
	for _, c := range []struct{ publishers, topics int }{{50, 1}, {200, 1}, {1000, 100}} {
		b.Run(fmt.Sprintf("publishers=%d/topics=%d", c.publishers, c.topics), func(b *testing.B) {
			s := serve(b, b.TempDir(), -1, true)
			link := newCable(b, s.Addr().String(), time.Millisecond)
			broker := open(b, natsbroker.Config{Conn: dial(b, link.addr)})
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
