package control

import (
	"slices"
	"time"
)

// A member that has crashed looks the same as one that has lost both its links and the database.
// The others must therefore look for its row until it is forgotten, but they need not keep writing
// theirs. Once it has been absent for dormantAfter, they only read, and each read renews their
// authority for readLease. In return, a node that may have been absent for so long writes its row,
// and waits readLease before it concludes anything from the lack of theirs.
const (
	dormantAfter = 12 * time.Second
	readLease    = 2 * time.Second
	// absentAfter exceeds two exchanges that nearly time out, so a slow database is no absence.
	absentAfter = dormantAfter - time.Second
)

// presence tracks whether the other nodes may consider this one dormant.
type presence struct {
	confirmed time.Time // when the node last had all its links or used the table
	left      time.Time // the start of its last absence
	noticed   time.Time // when it last found that absence to go on
	returned  time.Time // when it first wrote its row afterwards
	absent    bool      // it has not done so yet
}

// check notices an absence.
func (p *presence) check(now time.Time) {
	if !p.confirmed.IsZero() && now.Sub(p.confirmed) > absentAfter {
		p.absent = true
		p.left = p.confirmed
		p.noticed = now
	}
}

// linked records that no link seems to be missing. Just after a pause that proves nothing, so an
// absence that the node has noticed recently stays in force.
func (p *presence) linked(now time.Time) {
	p.confirmed = now
	p.absent = p.absent && now.Sub(p.noticed) < absentAfter
}

// exchanged records a successful exchange.
func (p *presence) exchanged(x Exchange, now time.Time) {
	p.check(now)
	p.confirmed = latest(p.confirmed, x.Began)
	if p.absent && x.Own.Report != nil {
		p.absent = false
		p.returned = now
	}
}

// known reports whether all nodes that only read have seen this node's row by the given time, or
// have lost their authority.
func (p *presence) known(at time.Time) bool { return !p.absent && at.Sub(p.returned) > readLease }

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
