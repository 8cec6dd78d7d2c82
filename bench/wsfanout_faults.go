package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout"
)

// The fault rows use three nodes with default settings and no clients. The first node publishes one
// message with an ID to each of a million topics, and then the third is killed.

const (
	faultTopics = 1_000_000
	faultProbes = 50 // publishers that choose among all topics during the failover
)

func init() { addRole("fanout.faults", faultNode) }

// faultStep is a request to a node. The zero value asks for its state.
type faultStep struct {
	Fill    bool
	Heap    bool
	Probing bool // start the probes, or keep them running
}

type faultState struct {
	Seed      string
	Settled   bool
	Members   int
	HeapRatio float64 // growth of the live heap divided by Stats.RingBytes
	SlowestMS float64 // of the probes that have been stopped
}

func faultNode(job fanoutJob, emit func(any)) error {
	node, err := linkNode(fanoutKeys, job.Seed)
	if err != nil {
		return err
	}
	cfg := hubConfig()
	cfg.Transport = node
	hub, err := wsfanout.New(cfg)
	if err != nil {
		return err
	}
	go hub.Run(context.Background())
	empty := liveHeap()
	var stop func() (time.Duration, error)
	return serveRequests(emit, func(step faultStep) (s faultState, err error) {
		switch {
		case step.Fill:
			err = fillTopics(hub)
		case step.Heap:
			s.HeapRatio = (liveHeap() - empty) / float64(hub.Stats().RingBytes)
		case step.Probing && stop == nil:
			stop = probe(hub)
		case !step.Probing && stop != nil:
			var slowest time.Duration
			slowest, err = stop()
			stop, s.SlowestMS = nil, slowest.Seconds()*1000
		}
		stats := hub.Stats()
		s.Seed, s.Settled, s.Members = node.Addr(), stats.Settled && stats.Homes > 0, len(node.Alive())
		return s, err
	})
}

func liveHeap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

func userTopic(i int) string { return "user/" + strconv.Itoa(i) }

func fillTopics(hub *wsfanout.Hub) error {
	data, batch := make([]byte, 100), make([]wsfanout.Publication, 2000)
	for i := 0; i < faultTopics; i += len(batch) {
		for k := range batch {
			batch[k] = wsfanout.Publication{Topic: userTopic(i + k), Data: data}
			batch[k].Options.ID = "row-" + strconv.Itoa(i+k)
		}
		if _, err := hub.PublishBatch(context.Background(), batch); err != nil {
			return err
		}
	}
	return nil
}

// probe publishes to random topics until stop is called, which returns the slowest publish.
func probe(hub *wsfanout.Hub) (stop func() (time.Duration, error)) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var slowest [faultProbes]time.Duration
	var errs [faultProbes]error
	for i := range faultProbes {
		wg.Go(func() {
			for ; ctx.Err() == nil && errs[i] == nil; time.Sleep(10 * time.Millisecond) {
				began := time.Now()
				_, errs[i] = hub.Publish(context.Background(), userTopic(rand.IntN(faultTopics)), []byte("1"), nil)
				slowest[i] = max(slowest[i], time.Since(began))
			}
		})
	}
	return func() (most time.Duration, _ error) {
		cancel()
		wg.Wait()
		for _, d := range slowest {
			most = max(most, d)
		}
		return most, errors.Join(errs[:]...)
	}
}

func fanoutFaults(*bench) ([]row, error) {
	var nodes []*child
	var job fanoutJob
	var s faultState
	for range 3 {
		n, err := start("fanout.faults", job)
		if err != nil {
			return nil, err
		}
		defer n.end()
		if err := n.call(faultStep{}, &s); err != nil {
			return nil, err
		}
		nodes, job.Seed = append(nodes, n), s.Seed
	}
	settle := func(probing bool, nodes ...*child) error {
		calm := 0
		return await("the hubs to settle", 100*time.Millisecond, func() (bool, error) {
			calm++
			for i, n := range nodes {
				if err := n.call(faultStep{Probing: probing && i == 0}, &s); err != nil {
					return false, err
				}
				if !s.Settled || s.Members != len(nodes) {
					calm = 0
				}
			}
			return calm == 3, nil
		})
	}
	var before, probed, after faultState
	for _, step := range []func() error{
		func() error { return settle(false, nodes...) },
		func() error { return nodes[0].call(faultStep{Fill: true}, &s) },
		func() error { return nodes[0].call(faultStep{Heap: true}, &before) },
		func() error { return settle(true, nodes...) },
		nodes[2].cmd.Process.Kill,
		func() error { return settle(true, nodes[:2]...) },
		func() error { return nodes[0].call(faultStep{}, &probed) },
		func() error { return nodes[0].call(faultStep{Heap: true}, &after) },
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return []row{
		row{Name: "fanout.million.takeover", Unit: "ms", Ours: probed.SlowestMS}.atMost(1, 1000, "1 s"),
		row{Name: "fanout.million.heap", Unit: "ratio", Ours: max(before.HeapRatio, after.HeapRatio)}.atMost(1.25, 1, "Stats.RingBytes"),
	}, nil
}
