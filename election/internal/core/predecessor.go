package core

import "time"

// predecessor is the holder whose lease this process revoked, and the evidence of its death. It
// exists only with Config.Proven. Once provenDead is true, the new term is quiet without a wait.
//
// The evidence is strong but not conclusive: a firewall that sends resets on behalf of a live host
// can fake it. With Config.Proven, two leaders can therefore briefly do unfenced work at once, so
// the guarantee One leader excludes it.
//
// All methods accept a nil receiver.
type predecessor struct {
	id, session string
	term        uint64

	// The proof needs all four of these.
	termWasOld   bool // its term was observed for a TTL, so the leases before it have expired
	sessionEnded bool // the database freed its session lock
	reportedDead bool // this process's view reports it dead
	confirmed    bool // another member's view does too, or noWitness; implies reportedDead

	noWitness bool          // the cluster had no third member that could confirm the death
	asking    bool          // a Confirm is in flight
	nextAsk   time.Duration // the earliest time for another Confirm
}

// provenDead reports whether neither the predecessor nor an earlier leader can still be working.
func (p *predecessor) provenDead() bool {
	return p.hasOwnEvidence() && p.confirmed
}

// hasOwnEvidence reports whether the proof is complete, apart from the confirmation.
func (p *predecessor) hasOwnEvidence() bool {
	return p != nil && p.termWasOld && p.sessionEnded && p.reportedDead
}

// onSessionEnded accepts ev if it is about the predecessor's session on the server run identity.
func (p *predecessor) onSessionEnded(ev SessionEnded, identity string) {
	if p == nil || p.session == "" {
		return
	}

	if ev.Term == p.term && ev.Session == p.session && SessionServer(p.session) == identity {
		p.sessionEnded = true
	}
}

// onView updates reportedDead. If the report is withdrawn, so is its confirmation.
func (p *predecessor) onView(v View) {
	if p == nil {
		return
	}
	_, alive := v.find(p.id)
	p.reportedDead = v.DeadPredecessor == p.id && p.id != "" && !alive
	if !p.reportedDead {
		p.confirmed = false
	}
}

// planConfirm asks the other members for a confirmation once the rest of the proof is complete.
func (p *predecessor) planConfirm(now Now) []Action {
	if !p.hasOwnEvidence() {
		return nil
	}
	if p.confirmed || p.asking || now.Mono < p.nextAsk {
		return nil
	}

	if p.noWitness {
		p.confirmed = true
		return nil
	}
	p.asking = true
	return []Action{Confirm{ID: p.id}}
}

func (p *predecessor) onConfirmResult(now Now, ev ConfirmResult, retryAfter time.Duration) {
	if p == nil || ev.ID != p.id {
		return
	}
	p.asking = false
	p.confirmed = ev.Yes && p.reportedDead
	p.nextAsk = now.Mono + retryAfter
}

// Predecessor returns the ID of the member whose confirmed death would let this process start
// unfenced work early, or "". The caller reports that death in View.DeadPredecessor.
func (m *Lease) Predecessor() string {
	if m.predecessor == nil {
		return ""
	}
	return m.predecessor.id
}
