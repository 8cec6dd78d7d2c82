package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Fan-out: each node is a process, and the clients are one more. Of three nodes the first publishes and the other two have the clients. Processor
// time is that of nodes and broker, in seconds for a million deliveries. A goal that names centrifuge means the setting that is best in that row.

const (
	fanoutFlow  = 32 // messages in flight to each client
	fanoutBytes = 128
)

func init() { products["fanout"] = fanoutRows }

func fanoutRows(b *bench) ([]row, error) {
	small, errSmall := fanoutAlone(b, 1000, 2)
	large, errLarge := fanoutAlone(b, 5000, 3)
	users, errUsers := fanoutUsers(b)
	room, errRoom := fanoutRoom(b)
	return slices.Concat(small, large, users, room), errors.Join(errSmall, errLarge, errUsers, errRoom)
}

// fanoutAlone is one topic on one node, which should deliver lead times as much as centrifuge.
func fanoutAlone(b *bench, clients int, lead float64) ([]row, error) {
	got, err := b.fanout(fanoutJob{Nodes: 1, Clients: clients, Topics: 1},
		[]string{"raw", "ours", "centrifuge", "centrifuge+batch", "centrifuge+lean"}, []string{"gws", "coder"},
		[]namedLoad{
			{"warm", fanoutLoad{Length: b.length / 4, Publishers: 1}},
			{"full", fanoutLoad{Length: b.length, Publishers: 1}},
			{"paced", fanoutLoad{Length: b.length, Publishers: 1, Rate: 20_000}},
		})
	if err != nil {
		return nil, err
	}
	line := func(name, unit, figure string) row { return got.row(fmt.Sprint(name, ".", clients), unit, figure) }
	memory := line("memory", "B", "memory")
	if clients >= 5000 { // with fewer, what a process needs once weighs too much
		memory = memory.atMost(1, 7500, "7.5 KB")
	}
	return []row{
		line("deliveries", "1/s", "full.rate").atLeast(lead, slices.Max(got.of("centrifuge", "full.rate")), "best centrifuge"),
		line("cpu", "s/M", "full.cpu"),
		line("cpu20k", "s/M", "paced.cpu").atMost(0.55, slices.Min(got.of("centrifuge", "paced.cpu")), "best centrifuge"),
		line("cpu20k.limit", "s/M", "paced.cpu").atMost(1.05, median(got["paced.cpu"]["raw"]), "raw"),
		line("allocs", "1/delivery", "full.allocs").noAllocs(),
		memory,
	}, nil
}

// fanoutUsers is a topic for each client, on three nodes.
func fanoutUsers(b *bench) ([]row, error) {
	const redis, publishers = "centrifuge+redis", 50
	got, err := b.fanout(fanoutJob{Nodes: 3, Clients: 1000, Topics: 1000},
		[]string{redis, redis + "+batch", "ours"}, []string{"centrifuge+nats", "centrifuge+nats+batch"},
		[]namedLoad{
			{"warm", fanoutLoad{Length: b.length / 4, Publishers: publishers}},
			{"paced", fanoutLoad{Length: b.length, Publishers: publishers, Rate: 5000}},
			{"full", fanoutLoad{Length: b.length, Publishers: publishers}},
			{"ephemeral", fanoutLoad{Length: b.length / 2, Publishers: publishers, Rate: 5000, Ephemeral: true}},
		})
	if err != nil {
		return nil, err
	}
	return []row{
		got.row("three.user.deliveries", "1/s", "full.rate").atLeast(5, slices.Max(got.of(redis, "full.rate")), "best "+redis),
		got.row("three.user.cpu", "s/M", "full.cpu").atMost(0.5, slices.Min(got.of(redis, "full.cpu")), "best "+redis),
		got.row("three.user.cpu5k", "s/M", "paced.cpu").atMost(0.5, slices.Min(got.of(redis, "paced.cpu")), "best "+redis),
		got.row("three.user.p50", "ms", "paced.p50").atMost(1, 0.3, "0.3 ms at 5,000/s"),
		got.row("three.user.p99", "ms", "paced.p99").atMost(1, 0.8, "0.8 ms at 5,000/s"),
		got.row("three.ephemeral.p50", "ms", "ephemeral.p50").atMost(1, 0.15, "0.15 ms at 5,000/s"),
	}, nil
}

// fanoutRoom is one topic on three nodes. A publish waits for another process, so it takes a publisher for each message in flight.
func fanoutRoom(b *bench) ([]row, error) {
	const redis = "centrifuge+redis"
	got, err := b.fanout(fanoutJob{Nodes: 3, Clients: 1000, Topics: 1},
		[]string{redis, redis + "+batch", "ours"}, []string{"centrifuge+nats", "centrifuge+nats+batch"},
		[]namedLoad{
			{"warm", fanoutLoad{Length: b.length / 4, Publishers: fanoutFlow}},
			{"full", fanoutLoad{Length: b.length, Publishers: fanoutFlow}},
		})
	if err != nil {
		return nil, err
	}
	return []row{
		got.row("three.room.deliveries", "1/s", "full.rate").atLeast(3, slices.Max(got.of(redis, "full.rate")), "best "+redis),
		got.row("three.room.cpu", "s/M", "full.cpu"),
	}, nil
}

type namedLoad struct {
	name string
	load fanoutLoad
}

// fanoutFigures are the results of the rounds by figure and party.
type fanoutFigures map[string]map[string][]float64

// fanout lets the parties take turns: those that goals refer to, and others.
func (b *bench) fanout(job fanoutJob, judged, others []string, loads []namedLoad) (fanoutFigures, error) {
	got := fanoutFigures{}
	for range b.rounds {
		for _, job.Party = range slices.Concat(judged, others) {
			figures, err := fanoutRound(job, loads)
			if err != nil {
				return nil, fmt.Errorf("%s, %d clients in %d topics: %w", job.Party, job.Clients, job.Topics, err)
			}
			for name, x := range figures {
				if got[name] == nil {
					got[name] = map[string][]float64{}
				}
				got[name][job.Party] = append(got[name][job.Party], x)
			}
		}
		if b.quick {
			others = nil
		}
	}
	return got, nil
}

// of returns a figure of a peer at each of its settings.
func (f fanoutFigures) of(peer, figure string) (medians []float64) {
	for party, xs := range f[figure] {
		if strings.HasPrefix(party, peer) {
			medians = append(medians, median(xs))
		}
	}
	return medians
}

func (f fanoutFigures) row(name, unit, figure string) row {
	r := row{Name: "fanout." + name, Unit: unit, Peers: map[string]float64{}}
	for party, xs := range f[figure] {
		switch party {
		case "ours":
			r.Ours = median(xs)
		case "raw":
			r.Limit = median(xs)
		default:
			r.Peers[party] = median(xs)
		}
	}
	return r
}
