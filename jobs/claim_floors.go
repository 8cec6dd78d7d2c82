package jobs

import (
	"cmp"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

const (
	floorAfter = 2000                   // floors apply once so many jobs have ended beside a snapshot
	maxFloors  = 16                     // bounds the priorities that have a floor in one queue
	floorLag   = 250 * time.Millisecond // leaves time for the commit of a job that has an older time
)

// floors holds the places at which the claims of a queue begin their index scans, one for each
// priority. While PostgreSQL has an old snapshot, it keeps the index entries of all jobs that have
// run since, and a scan from the start has to read them. A claim therefore begins where the last
// one ended; see [store.Floor].
//
// A job can still become ready behind a floor, so at least once a second a claim rescans from the
// start. Such a job often has a successor, as when jobs wait for a limit key, and the delays of a
// second would add up. Any node may release the successor, so the claimer goes by what its rescans
// find: the pause between two of them is an eighth of the time since one found a job behind a
// floor. Such a chain of jobs thus loses about an eighth of its rate. The pause is no shorter than
// a rescan takes, which leaves half of the time to other claims.
type floors struct {
	all      []store.Floor // in order of priority
	rescanAt time.Time     // when a claim has to scan from the start again
	missedAt time.Time     // when a rescan last found a job behind a floor
	used     bool          // the last claim began at the floors
}

// current returns the floors for the next claim, or nil if that has to rescan.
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

	// The jobs are in the order of the scan, so the last one of each priority sets its floor.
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
