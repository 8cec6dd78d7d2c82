package membership

import (
	"slices"
	"time"
)

const Tick = 100 * time.Millisecond
const (
	mostQuiet  = 3 * Tick
	retryQuiet = time.Second
)

// hearings are the steps of that: for how long it has been silent.
type Timeouts struct {
	Ping  time.Duration // then it is sent datagrams
	Ask   time.Duration // then others are asked
	Agree time.Duration // they agree when they have not heard it for that long
	Fail  time.Duration // then it is failed
}

// Observe is a tick after that long, and returns whom to send datagrams, and whom to ask about whom. life counts what was heard from a process.
func (t *Table) Observe(elapsed time.Duration, life func(id string) uint64) (ping []string, ask map[string][]string) {
	elapsed = min(elapsed, mostQuiet)
	for id, e := range t.members {
		if id == t.self || e.Left || e.Dead || !e.InView && !e.Silent {
			continue
		}
		if now := life(id); now != e.life {
			e.life = now
			e.fresh()
			continue
		}
		was := e.quiet
		e.quiet += elapsed
		if e.quiet >= t.timeouts.Ping && (e.InView || e.quiet/retryQuiet != was/retryQuiet) {
			ping = append(ping, id)
		}
	}
	for id, e := range t.members {
		if id == t.self || !e.InView || e.quiet < t.timeouts.Ask {
			continue
		}
		for other, o := range t.members {
			if !t.hears(other, o, id) {
				continue
			}
			if ask == nil {
				ask = map[string][]string{}
			}
			ask[other] = append(ask[other], id)
		}
		t.conclude(id, e)
	}
	return ping, ask
}

// hears reports whether other can be asked about a process.
func (t *Table) hears(other string, o *Member, about string) bool {
	return other != t.self && other != about && o.InView && o.Linked && o.quiet < t.timeouts.Ask
}

// conclude decides whether nobody hears a process.
func (t *Table) conclude(id string, e *Member) {
	if e.Silent || !e.InView || e.quiet < t.timeouts.Fail {
		return
	}
	for other, o := range t.members {
		if t.hears(other, o, id) && !slices.Contains(e.agree, other) {
			return
		}
	}
	e.Silent = true
}

// Silence answers a question: for how many ms this node has not heard the processes.
func (t *Table) Silence(ids []string) map[string]int {
	quiet := make(map[string]int, len(ids))
	for _, id := range ids {
		switch e := t.members[id]; {
		case id == t.self:
		case e == nil || !e.InView:
			quiet[id] = int(t.timeouts.Fail.Milliseconds()) // it is not here
		default:
			quiet[id] = int(e.quiet.Milliseconds())
		}
	}
	return quiet
}

// ReportSilence takes what a peer has not heard.
func (t *Table) ReportSilence(by string, quiet map[string]int) {
	for id, ms := range quiet {
		e := t.members[id]
		if e == nil || id == by {
			continue
		}
		agrees := time.Duration(ms)*time.Millisecond >= t.timeouts.Agree
		switch i := slices.Index(e.agree, by); {
		case agrees && i < 0:
			e.agree = append(e.agree, by)
		case !agrees && i >= 0:
			e.agree = slices.Delete(e.agree, i, i+1)
		}
		t.conclude(id, e)
	}
}

// lately reports whether a process was heard within the time after which it would be called silent.
func (t *Table) lately(e *Member) bool { return e.quiet < t.timeouts.Fail && e.life > 0 }

// fresh begins anew: there was a sign of life of another kind.
func (e *Member) fresh() { e.quiet, e.Silent, e.agree = 0, false, nil }
