package jobs

import (
	"cmp"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

const (
	floorAfter = 2000                   // the jobs that must have ended beside an old snapshot for claims to use floors
	maxFloors  = 16                     // priorities in one queue
	floorLag   = 250 * time.Millisecond // leaves time for the commit of a job that has an older time
)

// floors lets the claims of a queue begin where the last ones ended while the database has an old
// snapshot; see [store.Floor]. A job can still become ready behind a floor, so at least once a
// second a claim scans from the start.
//
// Such a job often has a successor, as in the line of a limit key, where the delays would add up.
// Any node may release that, so the claimer goes by what it finds: the pause between two scans is
// an eighth of the time since one found a job behind a floor. A line thus loses about that share of
// its rate. The pause is no shorter than a scan, which leaves other claims half of the time.
type floors struct {
	all      []store.Floor
	rescanAt time.Time
	missedAt time.Time // when a scan last found a job behind a floor
	used     bool      // by the last claim
}

// current returns the floors for the next claim.
func (f *floors) current() []store.Floor {
	if time.Now().Before(f.rescanAt) {
		return f.all
	}
	return nil
}

// hides reports whether a claim that uses the floors would pass over a job.
func (f *floors) hides(j store.Claimed) bool {
	return slices.ContainsFunc(f.all, func(floor store.Floor) bool {
		return floor.Priority == j.Priority && cmp.Or(cmp.Compare(j.RunUS, floor.RunUS), cmp.Compare(j.ID, floor.ID)) < 0
	})
}

// advance records the result of a claim, and how long that took.
func (f *floors) advance(req store.Claim, jobs []store.Claimed, took time.Duration) {
	f.used = req.Floors != nil
	if !f.used {
		if slices.ContainsFunc(jobs, f.hides) {
			f.missedAt = time.Now()
		}
		f.rescanAt = time.Now().Add(min(max(time.Since(f.missedAt)/8, took), 100*took, time.Second))
	}
	for _, j := range jobs {
		floor := store.Floor{Priority: j.Priority, RunUS: min(j.RunUS, j.Now-floorLag.Microseconds()), ID: j.ID}
		i, found := slices.BinarySearchFunc(f.all, floor, func(a, b store.Floor) int { return cmp.Compare(a.Priority, b.Priority) })
		if found {
			f.all[i] = floor
		} else if len(f.all) < maxFloors {
			f.all = slices.Insert(f.all, i, floor)
		}
	}
}
