package dbrouter

import (
	"context"
	"math"
	"reflect"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/position"
	"github.com/nines-go/nines/internal/dialect"
)

const (
	ownWait = 20 * time.Millisecond // how long a session's read waits for a replica to come so far
	ownPin  = 2 * time.Second       // the safety margin on a reported lag, which covers its age and clock skew
)

// track is what a session knows of one router: how far a replica must have come to serve its reads.
//
// What the session did at the master counts (writes), and is only priced (known, need) when a read or a token wants to know: the
// master is asked where it stands, which is at or behind the end of everything that the session had finished before. Reads stay on one
// replica (last), where time does not run backwards; when they must leave it, that one is asked how far it is.
type track struct {
	r       *Router
	session *Session
	next    *track // of another router

	writes atomic.Uint64 // calls of the master that have ended
	known  atomic.Uint64 // of these, those that need covers
	open   atomic.Int64  // transactions, connections and rows that may still write
	wrote  atomic.Int64  // when the last one that may have written ended, in nanoseconds since 1970
	pinned atomic.Bool   // to the master: by a token that says nothing
	until  atomic.Int64  // to the master until then, in nanoseconds since 1970
	held   atomic.Int64  // until then, replicas without a position serve no reads; see saw
	need   atomic.Pointer[position.Position]
	last   atomic.Pointer[source] // the replica of its reads
	server atomic.Pointer[visit]  // the server of its last read on a replica
}

// visit is one of the servers behind a data source.
type visit struct {
	source *source
	server string
}

// did counts a call of the master that has ended and may have written, or has seen what no replica may have.
func (tr *track) did() {
	tr.wrote.Store(time.Now().UnixNano())
	tr.writes.Add(1)
	tr.session.wrote.Store(true)
}

// saw counts a read that ran on the master: what comes after it must not be older.
// Replicas without a position are avoided for a moment. The reads that this sends to the master do
// not extend that time, or the session would never leave the master.
func (tr *track) saw() {
	if now := time.Now().UnixNano(); now > tr.held.Load()+int64(ownPin) {
		tr.held.Store(now + int64(ownPin))
	}
	tr.writes.Add(1)
}

// readOn records a plain read on s, so that later reads of the session are no older.
func (tr *track) readOn(s *source) {
	switch {
	case s.role == roleMaster:
		tr.saw()
	case s.view.Load().at != nil && (tr.last.Load() != s || s.servers.several()):
		tr.saw() // the next read may run on another server
	}
}

// pin counts what was begun at the master and whose end is not the router's to see. Until then every read of the session asks anew.
func pin[T any](tr *track, what *T) {
	tr.did()
	tr.open.Add(1)
	runtime.AddCleanup(what, func(tr *track) { tr.did(); tr.open.Add(-1) }, tr)
}

// settled reports whether need is all that the session asks for.
func (tr *track) settled() bool {
	return tr.known.Load() == tr.writes.Load() && tr.open.Load() == 0 && !tr.pinned.Load() && tr.until.Load() == 0
}

// needs is need as a value.
func (tr *track) needs() position.Position {
	if p := tr.need.Load(); p != nil {
		return *p
	}
	return nil
}

// demand returns what a replica must have for the session's next read, once need is up to date.
func (tr *track) demand() demand {
	d := demand{at: tr.needs()}
	if wrote := tr.wrote.Load(); wrote != 0 {
		d.since = wrote + int64(ownPin)
	}
	if held := tr.held.Load(); tr.open.Load() > 0 || held != 0 && time.Now().UnixNano() < held {
		d.since = math.MaxInt64
	}
	return d
}

// raise makes need cover p.
func (tr *track) raise(p position.Position) {
	for {
		old := tr.need.Load()
		var m position.Position
		if old != nil {
			m = *old
		}
		if m.Covers(p) {
			return
		}
		m = m.Merge(p)
		if tr.need.CompareAndSwap(old, &m) {
			return
		}
	}
}

// choose returns the source for a read of the session, or nil when any will do. It asks and waits when it must.
func (tr *track) choose(ctx context.Context, rd *Reader, t *topology, tried []*source) *source {
	if t.read == t.master && len(t.replicas)+len(t.search) == 0 {
		return t.master
	}
	if t.dialect == dialect.SQLite {
		return t.read // what is committed is there
	}
	if len(t.replicasInUse) == 0 && (!rd.search || len(t.searchInUse) == 0) {
		if tr.settled() && tr.need.Load() == nil && tr.wrote.Load() == 0 && tr.last.Load() == nil {
			return nil // it asks for nothing: as other reads
		}
		tr.r.own.master.Add(1)
		return t.master
	}
	if len(tried) == 0 && tr.settled() {
		need := tr.demand()
		if last := tr.last.Load(); last != nil {
			if t.serves(last, rd.search) && last.has(need) {
				return last
			}
		} else if s := rd.covering(t, need, nil); s != nil {
			if tr.last.CompareAndSwap(nil, s) {
				return s
			}
			if last := tr.last.Load(); last != nil && t.serves(last, rd.search) && last.has(need) {
				return last
			}
		}
	}
	s := tr.settle(ctx, rd, t, tried)
	if s == t.master {
		tr.r.own.master.Add(1)
	}
	return s
}

// settle finds out how far the session's reads must be and returns a source that is.
func (tr *track) settle(ctx context.Context, rd *Reader, t *topology, tried []*source) *source {
	if tr.pinned.Load() {
		return t.master
	}
	if until := tr.until.Load(); until != 0 {
		if time.Now().UnixNano() < until {
			return t.master
		}
		tr.until.CompareAndSwap(until, 0)
	}
	placed, err := tr.price(ctx, t)
	if err != nil {
		return t.master
	}
	need := tr.demand()
	need.byTime = !placed
	last := tr.last.Load()
	var stay *source // what serves when no other has come so far
	if last != nil {
		failed := contains(tried, last)
		if !failed && last.has(need) && contains(t.inUse(true), last) {
			if t.serves(last, rd.search) {
				return last
			}
			stay = last
		}
		// It is left: who comes next must have what it has shown.
		shown, ok := tr.shown(ctx, t, last)
		if !ok {
			return t.master
		}
		need.at = need.at.Merge(shown)
	}
	s := rd.covering(t, need, tried)
	if s == nil && placed {
		if s = rd.await(ctx, t, need, tried); s != nil {
			tr.r.own.waited.Add(1)
		}
	}
	switch {
	case s != nil:
		tr.raise(need.at)
		tr.last.CompareAndSwap(last, s)
		return s
	case stay != nil:
		return stay
	}
	tr.raise(need.at)
	return t.master
}

// price makes need cover everything that the session has done on the master. It returns false if
// the master reports no position.
func (tr *track) price(ctx context.Context, t *topology) (placed bool, err error) {
	count, open, before := tr.writes.Load(), tr.open.Load(), tr.need.Load() // before the query
	if tr.known.Load() == count && open == 0 {
		return true, nil
	}
	at, err := tr.r.masterPosition(ctx, t)
	if at == nil {
		return false, err
	}
	// What a writable master lacks was lost in a failover, and no replica will ever have it.
	if at.IsWAL() || t.master.view.Load().ReadOnly || !tr.need.CompareAndSwap(before, &at) {
		tr.raise(at)
	}
	tr.last.Store(nil) // whatever it has shown, the master has it
	tr.server.Store(nil)
	for {
		known := tr.known.Load()
		if known >= count || tr.known.CompareAndSwap(known, count) {
			return true, nil
		}
	}
}

// shown returns a position that covers what the session has seen on the replica of its reads, or
// nil if there are no positions. It returns false if no server responds.
func (tr *track) shown(ctx context.Context, t *topology, last *source) (position.Position, bool) {
	if last.inUse() && !last.view.Load().unpositioned() {
		v, err := tr.r.ask(last).wait(ctx)
		if on := tr.server.Load(); err == nil && v.seen != nil && (on == nil || on.server == v.Server) {
			return v.seen, true
		}
	}
	// It is gone, or does not tell: the master has whatever it has shown.
	at, err := tr.r.masterPosition(ctx, t)
	return at, err == nil
}

// covering returns a replica in use that has everything up to need, as far as is known without asking.
func (rd *Reader) covering(t *topology, need demand, tried []*source) *source {
	lists := [2][]*source{t.replicasInUse, nil}
	if rd.search {
		lists = [2][]*source{t.searchInUse, t.replicasInUse}
	}
	turn := rd.turn.Add(1)
	for _, list := range lists {
		if len(list) == 0 {
			continue
		}
		if len(list) > 1 { // in turn, by their shares
			round := t.reads
			if rd.search {
				round = t.searches
			}
			if s := round[turn&uint32(len(round)-1)]; contains(list, s) && s.has(need) && !contains(tried, s) {
				return s
			}
		}
		for i := range list {
			if s := list[(turn+uint32(i))%uint32(len(list))]; s.has(need) && !contains(tried, s) {
				return s
			}
		}
	}
	return nil
}

// await asks the replicas in use how far they are until one has everything up to need, for ownWait. nil: none has.
func (rd *Reader) await(ctx context.Context, t *topology, need demand, tried []*source) *source {
	wait, cancel := context.WithTimeout(ctx, ownWait)
	defer cancel()
	var candidates []*source
	for _, s := range t.inUse(rd.search) {
		if contains(tried, s) || s.view.Load().unpositioned() {
			continue
		}
		if stuck := s.stuck.Load(); stuck != nil && !s.has(demand{at: *stuck}) && need.at.Covers(*stuck) {
			rd.r.glance(s) // it has been waited for in vain: the next ones will know when that is over
			continue
		}
		candidates = append(candidates, s)
	}
	behind := false // they have said so: one that has not been heard may be slow to answer, as may be our own process
	for pause := time.Duration(0); len(candidates) > 0; pause = min(2*pause+250*time.Microsecond, 4*time.Millisecond) {
		if pause > 0 {
			select {
			case <-time.After(pause):
			case <-wait.Done():
			}
		}
		found, told := rd.r.first(wait, candidates, need.at)
		if found != nil {
			return found
		}
		behind = behind || told
		if wait.Err() != nil {
			break
		}
	}
	if behind && ctx.Err() == nil {
		for _, s := range candidates {
			if !s.has(need) {
				s.stuck.Store(&need.at)
			}
		}
	}
	return nil
}

// first asks candidates how far they are and returns the first that answers to have everything up to need; behind: all have answered, and none has.
func (r *Router) first(ctx context.Context, candidates []*source, need position.Position) (found *source, behind bool) {
	answers := make([]*answer, len(candidates))
	cases := make([]reflect.SelectCase, len(candidates)+1)
	for i, s := range candidates {
		answers[i] = r.glance(s)
		cases[i] = reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(answers[i].done)}
	}
	cases[len(candidates)] = reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ctx.Done())}
	for range candidates {
		i, _, _ := reflect.Select(cases)
		if i == len(candidates) {
			return nil, false
		}
		if a := answers[i]; a.err == nil && a.view.at != nil && a.view.at.Covers(need) {
			return candidates[i], false
		}
		cases[i].Chan = reflect.Value{} // answered
	}
	return nil, true
}

func contains(list []*source, s *source) bool {
	return slices.Contains(list, s)
}
