package core

import (
	"fmt"
	"time"
)

// Advisory is the state machine of an election without a database. Members announce their claims
// through the cluster. None of the guarantees Fencing, One leader and Increasing terms applies:
// there can be a second leader on the other side of a partition, and while claims are in transit.
//
// # States and transitions
//
// A follower has no claim (term == 0). A leader has one, and may do unfenced work at once. A leader
// that is stepping down keeps its claim but does no work.
//
//	follower      → leader         No member claims, and this one is the lowest candidate
//	                               or was nominated.
//	leader        → leader         A higher term appears after a partition. It claims the next.
//	leader        → stepping down  It resigns, becomes ineligible or hands over to a lower ID.
//	stepping down → follower       Its callbacks have returned, or the deadline has passed.
//	any claimant  → follower       A lower ID claims too, or the majority is lost.
//
// A new claim always exceeds every term that this process has seen.
type Advisory struct {
	cfg    Config
	view   View
	reason string // why this process last began or stopped leading

	term        uint64 // the term that this process claims, or 0
	highestTerm uint64 // the highest term that any member was seen to claim
	termFloor   uint64 // see SetTermFloor

	// claimableSince is the time since which this process has been entitled to claim, or -1.
	claimableSince time.Duration
	order          takeoverOrder

	handover *handover // nil unless term is set
	lower    lowerIDs
	running  int // unfenced callbacks that have not returned, or notCounted
}

// NewAdvisory returns a follower that has no view yet.
func NewAdvisory(cfg Config) *Advisory {
	return &Advisory{cfg: cfg, lower: lowerIDs{}, claimableSince: -1}
}

// SetTermFloor sets the lowest number of a new term. The caller passes the wall clock, so that
// terms keep increasing when all members restart.
func (m *Advisory) SetTermFloor(floor uint64) { m.termFloor = floor }

// Step handles one event and returns the actions that are due.
func (m *Advisory) Step(now Now, ev Event) []Action {
	switch ev := ev.(type) {
	case ViewUpdate:
		m.view = ev.View
		for _, member := range m.view.Members {
			m.highestTerm = max(m.highestTerm, member.Claim)
			if member.Claim > 0 && member.ID != m.view.Me {
				m.order.lastUntil = 0
			}
		}
		if m.term != 0 {
			m.lower.update(now, m.view)
		}
	case UnfencedCount:
		m.running = ev.Running
	case ResignRequest:
		if m.term != 0 && !m.handover.isSteppingDown() {
			m.stepDown(now, ev.To, "resigned")
		}
	case AskResult:
		m.onAskResult(now, ev)
	case Nominated:
		m.order = takeoverOrder{nominatedUntil: now.Mono + m.cfg.TTL}
	}

	switch {
	case !m.view.settled():
		return nil
	case m.term != 0:
		return m.planAsLeader(now)
	}
	return m.planAsFollower(now)
}

// stepDown begins the second phase of a handover.
func (m *Advisory) stepDown(now Now, to, reason string) {
	m.running = notCounted
	m.handover = &handover{
		reason:       reason,
		to:           to,
		steppingDown: true,
		deadline:     now.Mono + m.cfg.TTL/3,
	}
}

func (m *Advisory) onAskResult(now Now, ev AskResult) {
	if m.term == 0 || !m.handover.awaits(ev.To) {
		return
	}
	if ev.Willing {
		m.stepDown(now, ev.To, m.handover.reason)
		return
	}
	m.handover = nil
	m.lower.restart(now)
}

// becomeFollower withdraws the claim and, in a handover, nominates the successor.
func (m *Advisory) becomeFollower(now Now, reason string) []Action {
	h := m.handover
	term := m.term
	m.term = 0
	m.handover = nil
	m.lower = lowerIDs{}
	m.reason = reason
	m.claimableSince = -1

	out := []Action{Claim{}}
	if h != nil {
		m.order.lastUntil = now.Mono + m.cfg.TTL + m.cfg.RenewInterval
		if h.to != "" {
			out = append(out, Nominate{To: h.to, Term: term})
		}
	}
	return out
}

// hasMajority reports whether the view has enough members for a leader.
func (m *Advisory) hasMajority() bool {
	return m.cfg.Quorum == 0 || len(m.view.Members) > m.cfg.Quorum/2
}

// claimant returns the member that counts as the leader, which is the lowest ID with a claim. There
// is none without a majority.
func (m *Advisory) claimant() (Member, bool) {
	for _, member := range m.view.Members {
		if member.ID == m.view.Me {
			member.Claim = m.term // the view may lag behind this process's own claim
		}
		if member.Claim > 0 && m.hasMajority() {
			return member, true
		}
	}
	return Member{}, false
}

// planAsLeader decides whether to keep, raise or give up the claim.
func (m *Advisory) planAsLeader(now Now) []Action {
	if !m.hasMajority() {
		return m.becomeFollower(now, "fewer members than a majority are here")
	}
	if leader, _ := m.claimant(); leader.ID != m.view.Me {
		return m.becomeFollower(now, fmt.Sprintf("%s, a lower ID, leads too", leader.ID))
	}

	switch {
	case m.handover.drained(now, m.running):
		return m.becomeFollower(now, m.handover.reason)
	case m.handover != nil:
		return nil
	case m.highestTerm > m.term: // a partition has healed, and the other side had the higher term
		m.term = m.highestTerm + 1
		m.highestTerm = m.term
		return []Action{Claim{Term: m.term}}
	case !m.view.mayLead(m.cfg):
		to := ""
		if candidates := m.view.candidates(m.view.Me); len(candidates) > 0 {
			to = candidates[0]
		}
		m.stepDown(now, to, "this member is not eligible any more")
		return m.planAsLeader(now)
	}

	if h := m.lower.handover(now, m.cfg.StableFor); h != nil {
		m.handover = h
		h.to = h.candidates[0]
		return []Action{Ask{To: h.to}}
	}
	return nil
}

// planAsFollower claims the leadership if it is vacant and this process is the next to lead.
func (m *Advisory) planAsFollower(now Now) []Action {
	_, claimed := m.claimant()
	candidates := m.view.candidates("")
	alone := len(m.view.Members) == 1
	nominated := now.Mono < m.order.nominatedUntil
	goesLast := !alone && now.Mono < m.order.lastUntil
	goesFirst := len(candidates) > 0 && (candidates[0] == m.view.Me || nominated)
	isNext := goesFirst && !goesLast
	if claimed || !m.view.mayLead(m.cfg) || !m.hasMajority() || !isNext {
		m.claimableSince = -1
		return nil
	}

	if m.claimableSince < 0 {
		m.claimableSince = now.Mono
	}
	if !alone && !nominated && now.Mono-m.claimableSince < m.cfg.PollInterval {
		return nil // another member's claim may still be in transit
	}

	m.term = max(m.highestTerm+1, m.termFloor)
	m.highestTerm = m.term
	m.order = takeoverOrder{}
	m.lower = newLowerIDs(m.view)
	m.reason = "the lowest eligible ID of those alive"
	return []Action{Claim{Term: m.term}}
}

// Status returns the current state.
func (m *Advisory) Status(Now) Status {
	s := Status{Reason: m.reason}

	switch leader, ok := m.claimant(); {
	case !m.view.settled():
		s.Reason = "the cluster's view is not settled yet"
	case m.handover.isSteppingDown():
		s.Known = true
		s.SteppingDown = true
		s.Term = m.term
		s.Reason = m.handover.reason
	case ok && leader.ID == m.view.Me:
		s.Known = true
		s.LeaderID = leader.ID
		s.Term = m.term
		s.HeldTerm = m.term
		s.Unfenced = true
	case ok:
		s.Known = true
		s.LeaderID = leader.ID
		s.Term = leader.Claim
		s.Reason = "another node claims to lead"
	case !m.hasMajority():
		s.Known = true
		s.Term = m.highestTerm
		s.Reason = "fewer members than a majority are here"
	default:
		s.Known = true
		s.Term = m.highestTerm
		s.Reason = "nobody leads"
	}
	return s
}

// Willing reports whether this process would lead if the leadership were vacant.
func (m *Advisory) Willing(Now) bool { return m.view.mayLead(m.cfg) }

// Next returns the time after which the caller must send a Tick, unless another event comes first.
func (m *Advisory) Next(now Now) time.Duration {
	next := m.cfg.TTL

	if m.claimableSince >= 0 && m.term == 0 {
		next = min(next, m.claimableSince+m.cfg.PollInterval-now.Mono)
	}
	if m.handover.isSteppingDown() {
		next = min(next, m.handover.deadline-now.Mono)
	}
	if now.Mono < m.order.lastUntil {
		next = min(next, m.order.lastUntil-now.Mono)
	}
	if wait := m.lower.untilStable(now, m.cfg.StableFor); wait > 0 && m.handover == nil {
		next = min(next, wait)
	}

	return max(0, next)
}

// Busy returns false, because an Advisory issues no statements.
func (m *Advisory) Busy() bool { return false }

// Fault returns "", because an Advisory has no database.
func (m *Advisory) Fault() string { return "" }

// HolderUnconfirmed returns false, because an Advisory has no row.
func (m *Advisory) HolderUnconfirmed() bool { return false }

// Holder returns "", because an Advisory has no row.
func (m *Advisory) Holder() string { return "" }
