package main

import (
	"os"
	"slices"
	"time"

	"github.com/nines-go/nines/internal/lab"
)

// The cluster: five processes of idlenode. What one of them costs on average while nothing happens, and how long it takes from the SIGKILL of
// one until the last of the others knows that it is dead. Traffic from 5 to 50 nodes needs simulated time: see TestTrafficOfAnIdleNode in clustertest.

const clusterSize = 5

func init() { products["cluster"] = clusterRows }

// clusterView is what an idlenode says.
type clusterView struct {
	Addr  string
	Alive int
	Death time.Time // when it learnt of the latest
}

type idleCluster struct {
	program string
	nodes   []*child
}

func clusterRows(b *bench) ([]row, error) {
	dir, err := os.MkdirTemp("", "peerbench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	var c idleCluster
	if c.program, err = lab.Build(dir, "./idlenode"); err != nil {
		return nil, err
	}
	defer func() {
		for _, n := range c.nodes {
			n.end()
		}
	}()
	if err := c.fill(); err != nil {
		return nil, err
	}
	rows, err := c.idle(10 * b.length)
	if err != nil {
		return nil, err
	}
	var ms []float64
	for range 3 * b.rounds {
		if err := c.fill(); err != nil {
			return rows, err
		}
		took, err := c.kill()
		if err != nil {
			return rows, err
		}
		ms = append(ms, took.Seconds()*1e3)
	}
	return append(rows,
		row{Name: "cluster.dead.p50", Unit: "ms", Ours: median(ms)}.atMost(1, 10, "10 ms"),
		row{Name: "cluster.dead.max", Unit: "ms", Ours: slices.Max(ms)}), nil
}

// fill starts the nodes that are missing and waits until all have met.
func (c *idleCluster) fill() error {
	for len(c.nodes) < clusterSize {
		var seeds []string
		if err := c.each("an address", func(v clusterView) bool { seeds = append(seeds, v.Addr); return true }); err != nil {
			return err
		}
		n, err := startProgram(c.program, seeds...)
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, n)
	}
	err := c.each("the nodes to meet", func(v clusterView) bool { return v.Alive == clusterSize })
	time.Sleep(300 * time.Millisecond) // let joining come to rest
	return err
}

// each waits for one node after the other to have a view that is ok.
func (c *idleCluster) each(what string, ok func(clusterView) bool) error {
	for _, n := range c.nodes {
		if err := await(what, 20*time.Millisecond, func() (bool, error) {
			var v clusterView
			err := n.ask(nil, &v)
			return err == nil && ok(v), err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (c *idleCluster) idle(length time.Duration) ([]row, error) {
	time.Sleep(length / 4) // gossip still tells of the joins
	before, _, err := usage(c.nodes...)
	if err != nil {
		return nil, err
	}
	time.Sleep(length)
	after, rss, err := usage(c.nodes...)
	if err != nil {
		return nil, err
	}
	return []row{
		row{Name: "cluster.idle.cpu", Unit: "%", Ours: 100 * float64(after-before) / float64(length) / clusterSize}.atMost(1, 1, "1 % of a core"),
		row{Name: "cluster.idle.memory", Unit: "MB", Ours: rss / 1e6 / clusterSize}.atMost(1, 30, "30 MB"),
	}, nil
}

// kill kills the oldest node and returns how long it took until all knew.
func (c *idleCluster) kill() (took time.Duration, err error) {
	began := time.Now()
	c.nodes[0].cmd.Process.Kill()
	c.nodes[0].end()
	c.nodes = c.nodes[1:]
	time.Sleep(50 * time.Millisecond) // asking would disturb
	err = c.each("the death to be known", func(v clusterView) bool {
		took = max(took, v.Death.Sub(began))
		return v.Death.After(began)
	})
	return took, err
}
