package history

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// MaxStall bounds an operation that needs no failed component. A fault must last longer than
	// this, or an operation that waits for its end would pass.
	MaxStall = 8 * time.Second

	// MaxMaskedStall bounds an operation during a fault that the links through the database hide.
	MaxMaskedStall = 2 * time.Second
	// MaxSplit is how long both sides of a partition may be ready.
	MaxSplit = 6 * time.Second

	greenGoal  = 3 * time.Second
	maxRefusal = time.Second
	maxMemory  = 512 << 20
	warmUp     = 10 * time.Minute // retained messages and IDs reach their steady size in 5 minutes
)

// An Effect is what clients saw of one fault, until the cluster was green again.
type Effect struct {
	Fault     string  `json:"fault"`
	At        float64 `json:"at_s"`
	Requests  int     `json:"requests"`
	Failed    float64 `json:"failed_percent"`
	Stall     int64   `json:"longest_stall_ms"`
	StallKind string  `json:"stalled"`
	Recovery  int64   `json:"green_after_ms"`
	Met       bool    `json:"goals_met"`
}

// waits returns the operations, and each first delivery as a further operation.
func (h *History) waits() []Op {
	all, acknowledged := slices.Clone(h.Ops), map[post]time.Duration{}
	for _, op := range h.Ops {
		if op.Kind == Post && op.OK {
			acknowledged[post{op.Client, op.Number}] = op.End
		}
	}
	for _, s := range h.Subscribers {
		seen := map[post]bool{}
		for _, e := range s.Events {
			p := post{e.Client, e.Number}
			if at, ok := acknowledged[p]; ok && !seen[p] && e.At > at {
				all = append(all, Op{Kind: Delivery, Client: s.Name, Start: at, End: e.At, OK: true})
			}
			seen[p] = true
		}
	}
	return all
}

func (f *Fault) overlaps(op Op) bool {
	return op.End >= f.Start && (op.Start <= f.Green || f.Green == 0)
}

func (v *Verdict) measure(h *History, waits []Op) {
	for _, f := range h.Faults {
		e := Effect{Fault: f.Name, At: f.Start.Round(time.Second).Seconds()}
		failures, stall := 0, time.Duration(0)
		for _, op := range waits {
			if !f.overlaps(op) {
				continue
			}
			if op.Kind != Delivery {
				e.Requests, failures = e.Requests+op.Failures+1, failures+op.Failures
			}
			if op.End-op.Start > stall {
				stall, e.StallKind = op.End-op.Start, op.Kind
			}
		}
		e.Failed = float64(10000*failures/max(1, e.Requests)) / 100
		e.Stall, e.Recovery = stall.Milliseconds(), max(0, f.Green-f.End).Milliseconds()
		e.Met = (f.Goal == 0 || stall <= f.Goal) && f.Green != 0 && f.Green-f.End <= greenGoal
		v.Effects = append(v.Effects, e)
	}
}

// checkContainment verifies that each fault affected only what depends on the failed component.
func (v *Verdict) checkContainment(h *History, waits []Op) {
	for _, u := range h.Unready {
		if f := cmp.Or(h.faultAt(u.Until), h.faultAt(u.At)); f == nil || !slices.Contains(f.Nodes, u.Node) {
			v.violate("unready", "healthy node %d was not ready at %v: %s", u.Node, u.At, u.Reason)
		}
	}
	for _, op := range waits {
		blocks := func(f Fault) bool { return f.overlaps(op) && slices.Contains(f.Blocks, op.Kind) }
		if op.End-op.Start > MaxStall && !slices.ContainsFunc(h.Faults, blocks) {
			during := cmp.Or(h.faultAt(op.Start), h.faultAt(op.End), &Fault{Name: "no fault"})
			v.violate("stalled", "the %s of %s at %v took %v during %s",
				op.Kind, op.Client, op.Start, op.End-op.Start, during.Name)
		}
	}
	for _, f := range h.Faults {
		if f.RefusalP99 > maxRefusal {
			v.violate("slow refusal", "status 503 took %v during %s at %v", f.RefusalP99, f.Name, f.Start)
		}
	}
}

// checkMaskedStalls verifies that clients hardly waited during the faults that must be hidden.
func (v *Verdict) checkMaskedStalls(h *History, waits []Op) {
	for _, f := range h.Faults {
		for _, op := range waits {
			if stall := op.End - max(op.Start, f.Start); f.Masked && f.overlaps(op) && stall > MaxMaskedStall {
				v.violate("stalled", "the %s of %s at %v took %v during %s", op.Kind, op.Client, op.Start, stall, f.Name)
			}
		}
	}
}

// checkSides verifies that exactly one side of a partition serves.
func (v *Verdict) checkSides(h *History) {
	for i := range h.Faults {
		f := &h.Faults[i]
		var ready, unready []int
		for _, r := range h.Ready {
			if r.At >= f.Start+MaxSplit && r.Until <= f.Healed && !slices.Contains(ready, r.Node) {
				ready = append(ready, r.Node)
			}
		}
		if len(ready) > 1 && slices.ContainsFunc(f.Isolated, func(node int) bool { return slices.Contains(ready, node) }) {
			v.violate("split", "nodes %v were ready %v after %s had cut off %v at %v", ready, MaxSplit, f.Name, f.Isolated, f.Start)
		}
		for _, u := range h.Unready {
			if f.Either && cmp.Or(h.faultAt(u.Until), h.faultAt(u.At)) == f && !slices.Contains(unready, u.Node) {
				unready = append(unready, u.Node)
			}
		}
		if len(unready) > 1 {
			v.violate("unready", "neither node stayed ready during %s at %v", f.Name, f.Start)
		}
	}
}

// checkGrowth compares the first and the last third of the samples after the warm-up. It compares
// minimums, because faults and garbage raise the gauges only for a while.
func (v *Verdict) checkGrowth(h *History) {
	for _, s := range h.Samples {
		if s.Gauges[Memory] > maxMemory {
			v.violate("memory", "a node used %.0f MiB at %v", s.Gauges[Memory]/(1<<20), s.At)
		}
	}
	if h.Length < 3*warmUp {
		return
	}
	third := (h.Length - warmUp) / 3
	early, late := h.lowest(warmUp, warmUp+third), h.lowest(h.Length-third, h.Length)
	v.Growth = map[string][2]float64{}
	for _, name := range slices.Sorted(maps.Keys(late)) {
		v.Growth[name] = [2]float64{early[name], late[name]}
		if name != Memory && late[name] > 1.25*early[name]+20 {
			v.violate("growth", "%s grew from %.0f to %.0f", name, early[name], late[name])
		}
	}
}

func (h *History) lowest(from, to time.Duration) map[string]float64 {
	lowest := map[string]float64{}
	for _, s := range h.Samples {
		for name, value := range s.Gauges {
			if low, ok := lowest[name]; s.At >= from && s.At <= to && (!ok || value < low) {
				lowest[name] = value
			}
		}
	}
	return lowest
}
