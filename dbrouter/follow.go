package dbrouter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/position"
	"github.com/nines-go/nines/dbrouter/internal/probe"
	"github.com/nines-go/nines/internal/dialect"
)

// claim is what a data source says about being the master.
type claim struct {
	dsn      string
	writable bool
	at       position.Position
	server   string // empty if unknown
}

// claimOf returns the claim in a probe's result. A server whose role is unknown can stay the
// master, but cannot become it.
func claimOf(dsn string, incumbent bool, rep probe.Report, err error) claim {
	writable := err == nil && !rep.ReadOnly && (rep.RoleErr == nil || incumbent)
	return claim{dsn, writable, rep.Written, rep.Server}
}

// repeats reports whether c comes from the same server as other, which accepts writes.
func (c claim) repeats(other claim) bool {
	return other.writable && c.server != "" && c.server == other.server
}

// follow decides who is the master: the index of another one, or -1 to keep the current one. known is where the current one was when last
// seen as a master.
//
//	current writable, no other         keep
//	current writable, others too       keep when it outranks them all (old masters that came back; on PostgreSQL), else two masters
//	current not writable, one other    that one, unless it is older than what is known
//	current not writable, more others  the one that outranks the rest, else two masters
//	nobody writable                    keep
func follow(d dialect.Dialect, current claim, known position.Position, others []claim) (to int, two bool) {
	best := -1
	for i, o := range others {
		if !o.writable || o.repeats(current) || slices.ContainsFunc(others[:i], o.repeats) {
			continue
		}
		if current.writable {
			// Elsewhere a place in the log does not tell a master of before from one that has just been promoted.
			if d != dialect.Postgres || !current.at.Outranks(o.at) {
				return -1, true
			}
			continue
		}
		if d == dialect.Postgres && len(known) > 0 && !o.at.Outranks(known) {
			continue // a master of long ago
		}
		switch {
		case best < 0 || o.at.Outranks(others[best].at):
			best, two = i, false
		case !others[best].at.Outranks(o.at):
			two = true
		}
	}
	if two {
		return -1, true
	}
	return best, false
}

// locate finds the master among the data sources of a layout. It asks all of them at once, and
// waits longer than openTry only while none accepts writes.
func locate(ctx context.Context, cfg *Config, l layout, timeout time.Duration) (layout, error) {
	d, err := dialect.Of(cfg.DriverName)
	if err != nil || !cfg.FollowMaster || d == dialect.SQLite {
		return l, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	all := l.all()
	claims, errs := make([]claim, len(all)), make([]error, len(all))
	var wg sync.WaitGroup
	for i, dsn := range all {
		wg.Go(func() {
			s, err := newSource(cfg, d, roleMaster, "DataSource", dsn)
			if err != nil {
				errs[i] = err
				return
			}
			defer s.close()
			rep, err := s.observeOn(ctx, s.probe, timeout, timeout)
			claims[i], errs[i] = claimOf(dsn, false, rep, err), cmp.Or(err, rep.RoleErr)
			if claims[i].writable {
				time.AfterFunc(openTry, cancel)
			}
		})
	}
	wg.Wait()
	to, two := follow(d, claims[0], nil, claims[1:])
	switch {
	case two:
		return l, twoMasters(claims)
	case to >= 0:
		return l.promote(all[to+1]), nil
	}
	if errs[0] != nil {
		return l, errs[0]
	}
	if !claims[0].writable {
		return l, errNoMaster
	}
	return l, nil
}

// twoMasters is the error that names those who accept writes.
func twoMasters(claims []claim) error {
	var names []string
	for _, c := range claims {
		if c.writable {
			names = append(names, Redact(c.dsn))
		}
	}
	return fmt.Errorf("%w: %q: make all but one read only, or set DataSource to the master and take the other out of the configuration", ErrTwoMasters, names)
}

// chase is a search for a master that accepts writes.
type chase struct {
	since time.Time
	found chan struct{} // closed at its end
}

const (
	chasePause = 20 * time.Millisecond  // between two looks
	chaseCalm  = 200 * time.Millisecond // when it has taken ten minutes, or two claim to be the master
	freshDial  = 250 * time.Millisecond // between two dials of a name that has not moved

	// A pooler keeps waiting whoever asked before it found its server dead, and tells those who ask later: a silent one is asked again so often.
	poolerAsks = 5
)

// hunt looks for a master that accepts writes, unless that is being done.
func (r *Router) hunt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := r.top.Load()
	if t == nil || t.closed || t.dialect == dialect.SQLite || r.chase != nil {
		return
	}
	c := &chase{since: time.Now(), found: make(chan struct{})}
	r.chase = c
	r.wg.Go(func() {
		r.chaseMaster(c)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.chase = nil
		close(c.found)
	})
}

// hunted returns since when a master is being looked for, and a channel that closes when that is over.
func (r *Router) hunted() (since time.Time, over <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.chase == nil {
		return time.Now(), closedChannel
	}
	return r.chase.since, r.chase.found
}

// lookout watches one way to a master during a chase: a pool for writes that is ready to be the master's.
type lookout struct {
	pool  *source
	from  *source // whose place it would take, or nil
	fresh bool    // each look dials anew
	busy  bool
	last  time.Time // when its last look began
	seen  bool
	late  int // looks in a row that got no answer in time
	err   error
	claim
}

// look asks the server where it stands.
func (l *lookout) look(ctx context.Context, t *topology) (claim, error) {
	if l.fresh {
		l.pool.dropIdle(t.cfg)
	}
	login := cmp.Or(l.from, t.master).loginTimeout(probeTimeout)
	rep, err := l.pool.observeOn(ctx, l.pool.db.DB, login, probeTimeout)
	if err == nil {
		l.pool.view.Store(masterView(rep))
	}
	c := claimOf(l.pool.dsn, l.from == nil, rep, err)
	if l.from != nil && l.from.isDeposed() {
		c.writable = false // it came back as what it was
	}
	return c, err
}

// note takes the result of a look. A server that accepted writes counts as one that does until it has been silent as often as a master may
// be: while two of them accept writes, one that is slow to answer does not make the other the only one.
func (l *lookout) note(c claim, err error) {
	l.busy, l.seen, l.err = false, true, err
	if !errors.Is(err, context.DeadlineExceeded) {
		l.late = 0
	} else if l.late++; l.writable && l.late < l.pool.patience() {
		return
	}
	l.claim = c
}

// sighting is the result of a look.
type sighting struct {
	l   *lookout
	c   claim
	err error
}

// chaseMaster returns when the current master accepts writes, or another one has been adopted, or the router is closed.
func (r *Router) chaseMaster(c *chase) {
	ctx, cancel := context.WithCancel(r.ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	t := r.top.Load()
	known := r.past.latest()

	sightings := make(chan sighting, 16)
	current := &lookout{pool: t.master}
	var taken *source // the pool that was adopted
	candidate := func(dsn string, from *source) *lookout {
		pool, err := newSource(t.cfg, t.dialect, roleMaster, "DataSource", dsn)
		if err != nil {
			return nil // it could be opened before
		}
		l := &lookout{pool: pool, from: from}
		return l
	}
	anew := candidate(t.layout.master, nil)
	var others []*lookout
	if t.cfg.FollowMaster {
		var dsns []string
		for _, s := range t.sources()[1:] {
			if l := candidate(s.dsn, s); l != nil && !slices.Contains(dsns, s.dsn) {
				others, dsns = append(others, l), append(dsns, s.dsn)
			}
		}
	}
	if anew == nil {
		return
	}
	anew.fresh = true
	pools := []*source{anew.pool}
	for _, l := range others {
		pools = append(pools, l.pool)
	}
	defer func() {
		for _, p := range pools {
			if p != taken {
				_ = p.close()
			}
		}
	}()
	places := newPlaces(ctx, &wg, t.master.dsn)
	start := func(l *lookout) {
		l.busy, l.last = true, time.Now()
		wg.Go(func() {
			var c claim
			var err error
			if l == current {
				var rep probe.Report
				rep, err = t.master.observe(ctx)
				c = claimOf(t.layout.master, true, rep, err)
			} else {
				c, err = l.look(ctx, t)
			}
			select {
			case sightings <- sighting{l, c, err}:
			case <-ctx.Done():
			}
		})
	}
	timer := time.NewTimer(0)
	defer timer.Stop()
	two := false
	asked := 0 // the pooler, again while it was silent
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			now := r.top.Load()
			if now.closed || now.generation != t.generation {
				return // somebody else has replaced the master
			}
			for _, l := range append([]*lookout{current}, others...) {
				if !l.busy {
					start(l)
				}
			}
			if t.cfg.Pooler && anew.busy && asked < poolerAsks {
				asked++
				anew = &lookout{pool: anew.pool, fresh: true}
			}
			if !anew.busy && (places.several || current.writable || anew.seen && anew.err != nil || time.Since(anew.last) > freshDial) {
				start(anew)
			}
			pause := chasePause
			if two || time.Since(c.since) > 10*time.Minute {
				pause = chaseCalm
			}
			timer.Reset(pause)
		case <-places.moved: // whatever the dial under way meets at the old place
			anew = &lookout{pool: anew.pool, fresh: true}
			start(anew)
		case s := <-sightings:
			s.l.note(s.c, s.err)
			if s.l.pool == anew.pool && noServer(s.err) && current.busy && !current.last.After(s.l.last) { // it answers the older question in the queue, too
				current.seen, current.writable = true, false
			}
			var over bool
			if taken, over = r.judge(t, known, current, anew, others, &two); over {
				return
			}
		}
	}
}

// judge acts on what the lookouts have seen; it reports whether the chase is over, and whose pool has become the master's.
func (r *Router) judge(t *topology, known position.Position, current, anew *lookout, others []*lookout, two *bool) (taken *source, over bool) {
	best := current.claim
	if !best.writable && anew.writable {
		best = anew.claim
	}
	claims := make([]claim, len(others))
	all := current.seen
	for i, l := range others {
		claims[i] = l.claim
		all = all && l.seen
	}
	if !current.seen {
		return nil, false // it may be slow to answer, and the master all the same
	}
	to, both := follow(t.dialect, best, known, claims)
	if both != *two {
		*two = both
		var why error
		if both {
			why = twoMasters(append([]claim{best}, claims...))
		}
		r.refuse(t, why)
	}
	switch {
	case both:
		return nil, false
	case to >= 0:
		return r.adopt(t, t.layout.promote(claims[to].dsn), others[to].pool)
	case current.writable && !t.master.moved(current.at):
		return nil, all // others may claim to be the master, too
	case anew.writable:
		return r.adopt(t, t.layout, anew.pool)
	}
	return nil, false
}

// refuse has calls of the master fail with why, or ends that.
func (r *Router) refuse(t *topology, why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.top.Load()
	if now.closed || now.generation != t.generation {
		return
	}
	next := *now
	next.refuse = why
	r.top.Store(&next)
	if why != nil {
		r.log(t).Error("two masters", "error", why)
	}
}

// adopt makes a layout current whose master, of which pool has a connection, accepts writes; replicas that stay are used on.
func (r *Router) adopt(was *topology, l layout, pool *source) (taken *source, over bool) {
	r.change.Lock()
	defer r.change.Unlock()
	old := r.top.Load()
	if old.closed || old.generation != was.generation {
		return nil, true
	}
	t, err := newTopology(old.cfg, l, old, pool)
	if err != nil {
		r.log(old).Warn("cannot switch to the new master", "source", Redact(l.master), "error", err)
		return nil, false
	}
	for _, s := range t.sources()[1:] {
		if !contains(old.sources(), s) {
			s.exclude(errors.New("it was the master, and has not been seen as a replica yet"))
			s.mu.Lock()
			s.deposed = true
			s.mu.Unlock()
		} else if !pool.view.Load().SameServer(&old.master.view.Load().Report) {
			s.view.Store(unprobed) // it may not follow the new master
			s.caughtUp.Store(0)
			defer s.suspect()
		}
	}
	r.install(t.choices())
	r.log(t).Info("switched to a new master", "source", t.master.name, "generation", r.top.Load().generation)
	return pool, true
}
