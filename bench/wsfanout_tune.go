package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// tuneParties are the parties that -party accepts.
var tuneParties = []string{
	"ours", oursNATS, oursNATS + "+replica", redis, redis + "+batch", redis + "+replica", coreNATS, coreNATS + "+batch",
}

// tuneFigures are the figures of measure that tune prints, in their order.
var tuneFigures = []string{"rate", "cpu", "user", "system", "broker", "clients", "p50", "p99", "allocs", "reads", "writes", "switches"}

// tune measures one party once and writes a line for each of the named clusterLoads. Neighboring
// loads with the same layout share their processes and their warm-up.
func tune(w io.Writer, party string, nodes int, names []string, length time.Duration) error {
	if !slices.Contains(tuneParties, party) {
		return fmt.Errorf("-party %q is unknown; use %s", party, strings.Join(tuneParties, ", "))
	}
	if nodes < 2 || nodes >= fanoutFlow {
		return fmt.Errorf("-nodes is %d; give 2 to %d", nodes, fanoutFlow-1)
	}
	if length <= 0 || length > time.Minute {
		return fmt.Errorf("-length is %v; give a positive duration of at most 1m", length)
	}
	for _, name := range names {
		if _, ok := clusterLoads[name]; !ok {
			return fmt.Errorf("load %q is unknown; use %s", name, strings.Join(slices.Sorted(maps.Keys(clusterLoads)), ", "))
		}
	}
	b := &bench{length: length}
	for len(names) > 0 {
		n := 1
		for n < len(names) && clusterLoads[names[n]].layout == clusterLoads[names[0]].layout {
			n++
		}
		job, loads := b.plan(nodes, names[:n]...)
		job.Party = party
		figures, err := fanoutRound(job, loads)
		if err != nil {
			return err
		}
		for _, name := range names[:n] {
			fmt.Fprintf(w, "%-10s", name)
			for _, f := range tuneFigures {
				if x := figures[name+"."+f]; x != 0 {
					fmt.Fprintf(w, " %s=%s", f, figure(x))
				}
			}
			fmt.Fprintln(w)
		}
		names = names[n:]
	}
	return nil
}
