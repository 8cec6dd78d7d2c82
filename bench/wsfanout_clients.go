package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

func init() { addRole("fanout.clients", fanoutClients) }

// fanoutWait queries the clients to respond when they have had so many deliveries in all.
type fanoutWait struct {
	Owed  int64
	Timed bool // whether to take the latency of those that follow
}

// fanoutLatency is their response: milliseconds from before the publish to the client, since the
// last question.
type fanoutLatency struct{ P50, P99 float64 }

// audience is what the clients, plain readers of frames, have had.
type audience struct {
	counts []atomic.Int64
	timed  atomic.Bool

	mu sync.Mutex
	ms []float64
}

func fanoutClients(job fanoutJob, emit func(any)) error {
	a := &audience{counts: make([]atomic.Int64, job.Clients)}
	topics, addrs := job.topics(), job.Addrs
	if len(addrs) > 1 && !job.Everywhere {
		addrs = addrs[1:] // every message has to cross to another node
	}
	for i := range a.counts {
		c, err := subscribe(addrs[i%len(addrs)], parties[job.library()].hello, topics[i%len(topics)])
		if err != nil {
			return err
		}
		go a.read(c, &a.counts[i])
	}
	var publishers []io.Writer
	for _, addr := range job.Addrs[:job.origins()] {
		r, w := io.Pipe()
		go http.Post("http://"+addr+"/have", "", r)
		publishers = append(publishers, w)
	}
	go a.report(io.MultiWriter(publishers...))
	return serveRequests(emit, a.wait)
}

func (a *audience) read(c *clientSocket, count *atomic.Int64) {
	mark, n := []byte(fanoutMark), 0
	for {
		b, err := c.read()
		if err != nil {
			return // wait notices what is missing
		}
		if a.timed.Load() {
			now := time.Now().UnixNano()
			a.mu.Lock()
			for _, message := range bytes.Split(b, mark)[1:] {
				sent, _ := strconv.ParseInt(string(message[:fanoutDigits]), 10, 64)
				a.ms = append(a.ms, float64(now-sent)/1e6)
			}
			a.mu.Unlock()
		}
		if n += bytes.Count(b, mark); c.in.Buffered() == 0 {
			count.Store(int64(n))
		}
	}
}

func (a *audience) progress() (least, all int64) {
	least = math.MaxInt64
	for i := range a.counts {
		n := a.counts[i].Load()
		least, all = min(least, n), all+n
	}
	return least, all
}

// report sends the slowest client's progress only when it changes: receiving it costs the node CPU
// time, which is measured.
func (a *audience) report(w io.Writer) {
	var reported int64
	for range time.Tick(time.Millisecond) {
		if least, _ := a.progress(); least > reported {
			reported = least
			if binary.Write(w, binary.BigEndian, least) != nil {
				return
			}
		}
	}
}

func (a *audience) wait(q fanoutWait) (l fanoutLatency, err error) {
	var all int64
	if err := await("deliveries", time.Millisecond, func() (bool, error) { _, all = a.progress(); return all == q.Owed, nil }); err != nil {
		return l, fmt.Errorf("%w: %d of %d", err, all, q.Owed)
	}
	a.timed.Store(q.Timed)
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.ms) > 0 {
		l = fanoutLatency{quantile(a.ms, 0.5), quantile(a.ms, 0.99)}
	}
	a.ms = a.ms[:0]
	return l, nil
}
