package history

import (
	"encoding/xml"
	"go/build"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const s = time.Second

// sound returns a history without violations.
func sound() *History {
	h := &History{
		Length: time.Hour,
		Faults: []Fault{
			{Name: "kill", Start: 10 * s, End: 20 * s, Green: 22 * s, Nodes: []int{1}, Goal: s / 4},
			{Name: "no store <3>", Start: 30 * s, End: 40 * s, Green: 41 * s, Blocks: []string{Upload}},
			{Name: "poison", Start: 50 * s, End: 60 * s, Green: 61 * s, MaxCrashes: 1},
			{Name: "hidden cut", Start: 70 * s, End: 80 * s, Green: 81 * s, Masked: true},
			{
				Name: "cut pair", Start: 90 * s, Healed: 100 * s, End: 100 * s, Green: 101 * s,
				Nodes: []int{1, 2}, Isolated: []int{1}, Either: true,
			},
		},
		Ops: []Op{
			{Kind: Post, Client: "a", Topic: "t", Number: 1, Start: 1 * s, End: 1 * s, OK: true},
			{Kind: Post, Client: "a", Topic: "t", Number: 2, Start: 10 * s, End: 11 * s, Failures: 1, OK: true},
			{Kind: Post, Client: "a", Topic: "t", Number: 3, Start: 12 * s, End: 12 * s, OK: true},
			{Kind: Read, Client: "a", Number: 3, Start: 13 * s, End: 13 * s, Found: true, OK: true},
			{Kind: Upload, Client: "a", Key: "k", Sum: "x", Start: 30 * s, End: 40 * s, OK: true},
			{Kind: Download, Client: "a", Key: "k", Sum: "x", Start: 45 * s, End: 45 * s, OK: true},
			{Kind: Revoke, Client: "r", Number: 1, Start: 71 * s, End: 73 * s, OK: true},
		},
		Subscribers: []*Subscriber{{Name: "s", Topic: "t", Events: []Event{
			{At: 1 * s, Client: "a", Number: 1}, {At: 11 * s, Client: "a", Number: 2}, {At: 12 * s, Client: "a", Number: 3},
		}}},
		Exits:   []Exit{{At: 51 * s, Poison: true}},
		Unready: []Unready{{At: 21 * s, Node: 1}, {At: 95 * s, Until: 95 * s, Node: 2}},
		Ready:   []Ready{{93 * s, 93 * s, 2}, {99 * s, 99 * s, 1}, {99 * s, 101 * s, 2}},
		Lookups: []Lookup{{At: 72 * s, Node: 1, Cached: true}, {At: 74 * s, Node: 2, Version: 1}},
		Writes:  []Write{{1, "x"}, {1, "x"}, {2, "y"}},
		Slots:   []int64{5, 7, 6}, FirstSlot: 5, LastSlot: 7,
	}
	for at := time.Duration(0); at < time.Hour; at += time.Minute {
		h.Samples = append(h.Samples, Sample{at, map[string]float64{"goroutines": 100, Memory: 1 << 26}})
	}
	return h
}

func TestPlantedViolationsAreFound(t *testing.T) {
	events := func(h *History) *[]Event { return &h.Subscribers[0].Events }
	lose := func(h *History, from, until time.Duration) { h.Faults[0].Loss = &Loss{From: from, Until: until} }
	lateAfter := func(h *History, gap Event) {
		e := *events(h)
		e[1].At = e[2].At
		*events(h) = []Event{e[0], gap, e[2], e[1]}
	}
	for _, c := range []struct {
		kind  string // empty if the change is harmless
		plant func(h *History)
	}{
		{"", func(*History) {}},
		{"lost", func(h *History) { *events(h) = slices.Delete(*events(h), 1, 2) }},
		{"lost", func(h *History) { *events(h) = (*events(h))[:2] }},
		{"", func(h *History) { (*events(h))[1] = Event{At: 11 * s, Gap: true} }},
		{"lost", func(h *History) { (*events(h))[1] = Event{At: 11 * s, Gap: true, Filled: true} }},
		{"lost", func(h *History) { (*events(h))[1] = Event{At: 9 * s, Gap: true} }},
		{"lost", func(h *History) { *events(h) = append(slices.Delete(*events(h), 1, 2), Event{At: 99 * s, Gap: true}) }},
		{"", func(h *History) { *events(h) = append(slices.Delete(*events(h), 1, 2), Event{At: 21 * s, Gap: true}) }},
		{"duplicated", func(h *History) { *events(h) = append(*events(h), (*events(h))[2]) }},
		{"", func(h *History) { *events(h) = append(*events(h), Event{Gap: true}, (*events(h))[0]) }},
		{"reordered", func(h *History) { slices.Reverse((*events(h))[1:]) }},
		{"", func(h *History) { lateAfter(h, Event{At: 11 * s, Gap: true}) }},
		{"reordered", func(h *History) { lateAfter(h, Event{At: 11 * s, Gap: true, Filled: true}) }},
		{"reordered", func(h *History) { lateAfter(h, Event{At: 9 * s, Gap: true}) }},
		{"stale read", func(h *History) { h.Ops[3].Found = false }},
		{"stale entry", func(h *History) { h.Lookups[0].At = 74 * s }},
		{"stale entry", func(h *History) { h.Lookups[1].Version = 0 }},
		{"no work", func(h *History) { h.Lookups[0].Cached = false }},
		{"gap", func(h *History) { *events(h) = append(*events(h), Event{At: 75 * s, Gap: true, Filled: true}) }},
		{"gap", func(h *History) { *events(h) = append(*events(h), Event{At: 82 * s, Gap: true}) }},
		{"", func(h *History) { *events(h) = append(*events(h), Event{At: 95 * s, Gap: true}) }},
		{"stalled", func(h *History) { h.Ops[6].End += s / 10 }},
		{"split", func(h *History) { h.Ready[2].Until = 99 * s }},
		{"unready", func(h *History) { h.Unready = append(h.Unready, Unready{At: 96 * s, Until: 96 * s, Node: 1}) }},
		{"unready", func(h *History) { h.Unready = append(h.Unready, Unready{At: 75 * s, Until: 75 * s, Node: 1}) }},
		{"lost row", func(h *History) { h.Ops[2].NoRow = true }},
		{"lost row", func(h *History) { lose(h, 10*s, 11*s); h.Ops[2].NoRow = true }},
		{"lost", func(h *History) { lose(h, 11*s, 13*s); *events(h) = (*events(h))[:2] }},
		{"", func(h *History) {
			lose(h, 11*s, 13*s)
			h.Ops[2].NoRow, h.Ops[3].Found, *events(h) = true, false, (*events(h))[:2]
		}},
		{"stale read", func(h *History) { lose(h, 11*s, 14*s); h.Ops[2].NoRow, h.Ops[3].Found = true, false }},
		{"", func(h *History) { lose(h, 39*s, 41*s); h.Ops[4].NoRow, h.Ops[5].Sum = true, "" }},
		{"torn file", func(h *History) { lose(h, 39*s, 41*s); h.Ops[4].NoRow, h.Ops[5].Sum = true, "y" }},
		{"", func(h *History) { lose(h, 71*s, 73*s); h.Lookups[1] = Lookup{At: 74 * s, Until: 74 * s} }},
		{"stale entry", func(h *History) {
			lose(h, 71*s, 73*s)
			h.Faults[0].Loss.Version, h.Lookups[1] = 1, Lookup{At: 74 * s, Until: 74 * s}
		}},
		{"stale entry", func(h *History) { // The revocation was repeated on the new master.
			lose(h, 70*s, 72*s)
			h.Lookups[0] = Lookup{At: 75 * s, Until: 75 * s, Cached: true}
		}},
		{"torn file", func(h *History) { h.Ops[5].Sum = "y" }},
		{"lost file", func(h *History) { h.Ops[5].Sum = "" }},
		{"interleaved terms", func(h *History) { h.Writes = append(h.Writes, Write{1, "x"}) }},
		{"interleaved terms", func(h *History) { h.Writes = append(h.Writes, Write{2, "x"}) }},
		{"doubled slot", func(h *History) { h.Slots = append(h.Slots, 6) }},
		{"lost slot", func(h *History) { h.Slots = h.Slots[:2] }},
		{"exit", func(h *History) { h.Exits[0].Poison = false }},
		{"poison", func(h *History) { h.Exits = append(h.Exits, h.Exits[0]) }},
		{"unready", func(h *History) { h.Unready[0].Node = 2 }},
		{"unready", func(h *History) { h.Unready[0].At = 25 * s }},
		{"stalled", func(h *History) { h.Faults[1].Blocks = nil }},
		{"stalled", func(h *History) { (*events(h))[2].At = 21 * s }},
		{"slow refusal", func(h *History) { h.Faults[0].RefusalP99 = 2 * s }},
		{"no recovery", func(h *History) { h.Faults[4].Green = 0 }},
		{"no recovery", func(h *History) { h.Ops[3].OK = false }},
		{"no work", func(h *History) { h.Writes = nil }},
		{"memory", func(h *History) { h.Samples[3].Gauges[Memory] = 1 << 30 }},
		{"", func(h *History) { h.Samples[55].Gauges["goroutines"] = 1000 }},
		{"growth", func(h *History) {
			for i, sample := range h.Samples {
				sample.Gauges["goroutines"] += float64(3 * i)
			}
		}},
	} {
		h := sound()
		c.plant(h)
		v := Check(h, true)
		if require.Equal(t, c.kind == "", v.OK, "%s: %v", c.kind, v.Examples); !v.OK {
			require.Equal(t, []string{c.kind}, slices.Collect(maps.Keys(v.Violations)), v.Examples)
		}
	}
}

func TestEffectOfAFault(t *testing.T) {
	want := Effect{Fault: "kill", At: 10, Requests: 4, Failed: 25, Stall: 1000, StallKind: Post, Recovery: 2000}
	require.Equal(t, want, Check(sound(), true).Effects[0])
}

func TestChartIsWellFormed(t *testing.T) {
	var svg struct {
		Text []string `xml:"text"`
	}
	require.NoError(t, xml.Unmarshal(Chart(sound()), &svg))
	require.Contains(t, svg.Text, "no store <3>")
}

func TestCheckerSharesNoCodeWithTheLibrary(t *testing.T) {
	p, err := build.ImportDir(".", 0)
	require.NoError(t, err)
	for _, path := range p.Imports {
		require.NotContains(t, path, ".")
	}
}
