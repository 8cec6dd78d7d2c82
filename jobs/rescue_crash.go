package jobs

import (
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// suspicion grades a job by the number of its consecutive attempts that ended in a crash of the
// process. A job above unsuspected is called a suspect. An attempt that ends in a retry or a snooze
// resets the number.
type suspicion int

const (
	unsuspected   suspicion = iota
	suspected               // two crashes: it starts apart from other jobs
	repeatSuspect           // three or more: it never runs beside another suspect
)

// suspicionOf returns the grade for the value of the column crashes.
func suspicionOf(crashes int) suspicion {
	return min(suspicion(max(crashes-store.SuspectCrashes+1, 0)), repeatSuspect)
}

// judgeCrash returns a verdict for each job that one process was running when it died. Each job's
// MaxAttempts must be set.
//
// Any of the jobs may have caused the crash, so the rules protect the others from failing with it.
// The jobs with the highest suspicion are blamed: their crash counts grow, and their attempts count
// unless they share the blame and have none left. The other jobs' attempts do not count (but see
// maxUncountedAttempts). A job fails only if it has no attempts left and is the only one blamed.
// Jobs with a single attempt or without WorkerMax are exempt from these rules: their attempts
// always count, and they fail if none is left.
func judgeCrash(jobs []store.Orphan) []store.Verdict {
	var count [repeatSuspect + 1]int
	worst := unsuspected
	for _, j := range jobs {
		count[suspicionOf(j.Crashes)]++
		worst = max(worst, suspicionOf(j.Crashes))
	}

	verdicts := make([]store.Verdict, len(jobs))
	for i, j := range jobs {
		v := store.Verdict{Crashes: j.Crashes + 1}
		left := j.MaxAttempts - j.Counted
		switch {
		case j.MaxAttempts == 1 || j.WorkerMax == 0:
			// The job must not become a suspect. Either it has a single attempt, or a node of an
			// older version, which does not record worker_max, has left it running.
			v = store.Verdict{Failed: left <= 0}
		case suspicionOf(j.Crashes) < worst:
			v = store.Verdict{Uncounted: true, Crashes: j.Crashes}
			if j.Number-int64(j.Counted) >= maxUncountedAttempts {
				v.Crashes++ // it is present at many crashes, so it may cause them too
			}
		case count[worst] == 1:
			v.Failed = left <= 0
		case left <= 1: // it shares the blame, so it gets a last attempt in isolation
			v.Crashes = max(v.Crashes, store.SuspectCrashes)
			v.Uncounted = left <= 0
		}

		if v.Crashes >= store.SuspectCrashes { // the delay lets the crashed processes restart
			v.Delay = min(10*time.Second<<min(v.Crashes-store.SuspectCrashes, 12), maxBackoff)
		}
		verdicts[i] = v
	}
	return verdicts
}

// maxUncountedAttempts is the number of uncounted attempts after which every crash adds to a job's
// crash count, even if a more suspicious job is blamed.
const maxUncountedAttempts = 2
