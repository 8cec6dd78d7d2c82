package scheduler

import (
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// A Pace limits how often a loop reads many schedules while no process announces a change. With
// the zero value, a read is due.
type Pace struct {
	changes int64
	next    time.Time
}

// Due reports whether to read the schedules. changes counts the announcements so far.
func (p *Pace) Due(changes int64) bool {
	return changes != p.changes || !time.Now().Before(p.next)
}

// Done records a read of n schedules. changes is the count of announcements from before the read.
// If the schedules are many, the next read is due late enough for an average of perSecond rows a
// second.
func (p *Pace) Done(changes int64, n, perSecond int) {
	*p = Pace{changes: changes}
	if n > store.FewSchedules {
		p.next = time.Now().Add(time.Duration(n/perSecond) * time.Second)
	}
}
