package core

import (
	"fmt"
	"time"
)

// handover is a voluntary end of a leadership. It has two phases. First the leader keeps working
// and asks the candidates one by one whether they are ready to lead. Then it steps down: its work
// is cancelled, and it releases the leadership when the unfenced callbacks have returned or the
// deadline has passed. A ResignRequest skips the first phase.
type handover struct {
	reason string
	// to is the candidate whose response is awaited, and in the second phase the successor. It is
	// "" if there is none.
	to string

	candidates []string // those that have not declined; the first is being asked
	optional   bool     // keep leading if all of them decline

	steppingDown bool // the second phase has begun
	deadline     time.Duration
}

// notCounted is the number of running callbacks from stepping down until the caller has cancelled
// them and sent UnfencedCount.
const notCounted = -1

// isSteppingDown reports whether the handover is in its second phase. h may be nil.
func (h *handover) isSteppingDown() bool { return h != nil && h.steppingDown }

// awaits reports whether the handover is waiting for the response of member id. h may be nil.
func (h *handover) awaits(id string) bool {
	return h != nil && !h.steppingDown && len(h.candidates) > 0 && h.candidates[0] == id
}

// drained reports whether it is time to release the leadership. h may be nil.
func (h *handover) drained(now Now, running int) bool {
	return h.isSteppingDown() && (running == 0 || now.Mono >= h.deadline)
}

// planHandover begins a handover if this process may no longer lead, it is impaired, or a lower ID
// has become stable. It then asks the next candidate of a handover in its first phase.
func (m *Lease) planHandover(now Now) []Action {
	switch {
	case m.handover != nil:
	case !m.view.mayLead(m.cfg):
		m.handover = &handover{
			reason:     "this member is not eligible any more",
			candidates: m.view.candidates(m.view.Me),
		}
		if len(m.handover.candidates) == 0 {
			m.stepDown(now, "", m.handover.reason)
		}
	case m.view.Impaired:
		// Renewals still succeed, so the lease would never pass to a node whose work can reach the
		// database. The handover is optional, because the others may be impaired too.
		if others := m.view.candidates(m.view.Me); len(others) > 0 && now.Mono >= m.nextOffer {
			m.nextOffer = now.Mono + m.cfg.RenewInterval
			m.handover = &handover{reason: "the application's pool is refused", candidates: others, optional: true}
		}
	default:
		m.handover = m.lower.handover(now, m.cfg.StableFor)
	}

	if h := m.handover; h != nil && !h.steppingDown && h.to == "" && len(h.candidates) > 0 {
		h.to = h.candidates[0]
		return []Action{Ask{To: h.to}}
	}
	return nil
}

// onAskResult steps down in favor of a candidate that is willing, and otherwise goes on to the next
// one. If none is left, the leader steps down without a successor, unless the handover is optional.
func (m *Lease) onAskResult(now Now, ev AskResult) {
	h := m.handover
	if m.grant == nil || !h.awaits(ev.To) {
		return
	}

	switch {
	case ev.Willing:
		m.stepDown(now, ev.To, h.reason)
	case len(h.candidates) > 1:
		h.candidates = h.candidates[1:]
		h.to = ""
	case h.optional:
		m.handover = nil
		m.lower.restart(now)
	default:
		m.stepDown(now, "", h.reason)
	}
}

// stepDown begins the second phase of a handover. Status stops allowing work at once, and plan
// releases the lease later.
func (m *Lease) stepDown(now Now, to, reason string) {
	m.running = notCounted
	m.handover = &handover{
		reason:       reason,
		to:           to,
		steppingDown: true,
		deadline:     now.Mono + m.cfg.TTL/3,
	}
}

// onReleaseResult ends a handover, even if the release failed: the lease then expires. The result
// may also be that of releasing a lapsed lease, which involves no handover.
func (m *Lease) onReleaseResult(now Now, ev ReleaseResult) []Action {
	g := m.grant
	h := m.handover
	if g != nil && h != nil {
		m.becomeFollower(now, h.reason)
		m.order.lastUntil = now.Mono + 2*m.cfg.TTL // the others may first have to wait for a TTL
	}

	m.poll.next = now.Mono
	if ev.Err != "" {
		m.fault = ev.Err
		m.poll.next = now.Mono + m.cfg.PollInterval
		return nil
	}

	if g == nil || h == nil || h.to == "" {
		return nil
	}
	return []Action{Nominate{To: h.to, Term: g.term}}
}

// lowerIDs maps each candidate with a lower ID than the leader's to the time since which it has
// been a candidate. The leader hands over to one that has stayed for Config.StableFor.
type lowerIDs map[string]time.Duration

// exempt marks a member that has been a candidate since the term began. It had its chance to take
// the lease then, so it is no reason to move the leadership.
const exempt = time.Duration(-1)

// newLowerIDs returns the lowerIDs at the start of a term.
func newLowerIDs(v View) lowerIDs {
	l := lowerIDs{}
	for _, id := range v.candidates(v.Me) {
		if id < v.Me {
			l[id] = exempt
		}
	}
	return l
}

// update adds the new candidates of v and removes the members that are no longer candidates.
func (l lowerIDs) update(now Now, v View) {
	present := map[string]bool{}
	for _, id := range v.candidates(v.Me) {
		if id < v.Me {
			present[id] = true
			if _, known := l[id]; !known {
				l[id] = now.Mono
			}
		}
	}

	for id := range l {
		if !present[id] {
			delete(l, id)
		}
	}
}

// handover returns an optional handover to the lowest ID that has been a candidate for stableFor,
// or nil if there is none.
func (l lowerIDs) handover(now Now, stableFor time.Duration) *handover {
	lowest := ""
	for id, since := range l {
		stable := since != exempt && now.Mono-since >= stableFor
		if stable && (lowest == "" || id < lowest) {
			lowest = id
		}
	}
	if lowest == "" {
		return nil
	}

	reason := fmt.Sprintf("handed over to %s, the lower ID", lowest)
	return &handover{reason: reason, candidates: []string{lowest}, optional: true}
}

// restart makes all members wait for another StableFor, after one of them has declined.
func (l lowerIDs) restart(now Now) {
	for id, since := range l {
		if since != exempt {
			l[id] = now.Mono
		}
	}
}

// untilStable returns the time until the first member has been a candidate for stableFor, which is
// at least a millisecond. It returns 0 if all members are exempt.
func (l lowerIDs) untilStable(now Now, stableFor time.Duration) time.Duration {
	var next time.Duration
	for _, since := range l {
		if since != exempt {
			wait := max(since+stableFor-now.Mono, time.Millisecond)
			if next == 0 || wait < next {
				next = wait
			}
		}
	}
	return next
}
