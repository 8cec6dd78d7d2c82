package history

import "fmt"

const examplesPerKind = 5

// A Verdict is the result of a run. Missed availability goals appear in Effects and leave OK true.
type Verdict struct {
	Seed     uint64  `json:"seed"`
	Database string  `json:"database"`
	Links    string  `json:"links"`
	Nodes    int     `json:"nodes"`
	Rate     int     `json:"rate"`
	Seconds  float64 `json:"seconds"`

	Operations int `json:"operations"`
	Delivered  int `json:"delivered"`
	Gaps       int `json:"gaps"`
	Skipped    int `json:"skipped"` // deliveries that never came; each needs an unfilled gap
	Undone     int `json:"undone"`  // acknowledged writes that a lossy failover took back
	Terms      int `json:"terms"`
	Slots      int `json:"slots"`

	Revocations int `json:"revocations"`
	CacheHits   int `json:"cache_hits"`

	Effects    []Effect              `json:"effects"`
	Growth     map[string][2]float64 `json:"growth,omitempty"` // early and late; only for long runs
	Violations map[string]int        `json:"violations"`       // counted by kind
	Examples   []string              `json:"examples,omitempty"`
	OK         bool                  `json:"ok"`
}

// Check judges a history. Unless timed is set, it skips the rules that only hold on a machine with
// nothing else to do: containment and growth.
func Check(h *History, timed bool) *Verdict {
	v := &Verdict{
		Seed: h.Seed, Database: h.Database, Links: h.Links, Nodes: h.Nodes, Rate: h.Rate,
		Seconds: h.Length.Seconds(), Violations: map[string]int{},
	}
	v.checkMessages(h)
	v.checkMaskedGaps(h)
	v.checkLookups(h)
	v.checkReadsAndFiles(h)
	v.checkTerms(h)
	v.checkSlots(h)
	v.checkExits(h)
	v.checkProgress(h)
	waits := h.waits()
	v.measure(h, waits)
	if timed {
		v.checkContainment(h, waits)
		v.checkMaskedStalls(h, waits)
		v.checkSides(h)
		v.checkGrowth(h)
	}
	v.OK = len(v.Violations) == 0
	return v
}

func (v *Verdict) violate(kind, format string, args ...any) {
	if v.Violations[kind]++; v.Violations[kind] <= examplesPerKind {
		v.Examples = append(v.Examples, kind+": "+fmt.Sprintf(format, args...))
	}
}
