package dbrouter

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/position"
	"github.com/nines-go/nines/dbrouter/internal/probe"
	"github.com/nines-go/nines/dbrouter/internal/sqlconn"
)

// view is a probe's report as it relates to the master's history. It is immutable.
type view struct {
	probe.Report
	at       position.Position // reads see at least this; nil if unknown
	seen     position.Position // earlier reads saw at most this; nil if unknown
	why      error             // why a replica's at is nil
	isMaster bool              // the report comes from the master, possibly under a replica's name
	diverged string            // the master from which the server is proved to have diverged
}

var (
	errUnprobed       = errors.New("it has not been probed yet")
	errMasterUnprobed = errors.New("its position could not be checked against the master's")

	unprobed = &view{why: errUnprobed}
)

// loginTimeout returns the time that a probe may take to connect. It allows for the duration of
// the last login, so that a slow login is not mistaken for a frozen server.
func (s *source) loginTimeout(queryTimeout time.Duration) time.Duration {
	return min(queryTimeout+2*time.Duration(s.login.Load()), sqlconn.DialTimeout)
}

// withConn calls fn with a connection of db, and again if that one turns out to be dead.
func (s *source) withConn(ctx context.Context, db *sql.DB, login time.Duration, fn func(driver.Conn) error) error {
	for try := 0; ; try++ {
		dial, cancel := context.WithTimeout(ctx, login)
		conn, err := db.Conn(dial)
		if err != nil && over(dial) {
			err = cmp.Or(ctx.Err(), context.DeadlineExceeded)
		}
		cancel()
		if err != nil {
			return err
		}
		_ = conn.Raw(func(c any) error {
			if err = fn(c.(driver.Conn)); err != nil && s.detect.Unavailable(err) {
				return driver.ErrBadConn
			}
			return nil
		})
		_ = conn.Close()
		if try == probeConns || !errors.Is(err, driver.ErrBadConn) {
			return err
		}
	}
}

// observe probes the source with the usual timeouts.
func (s *source) observe(ctx context.Context) (probe.Report, error) {
	return s.observeOn(ctx, s.probe, s.loginTimeout(probeTimeout), probeTimeout)
}

func (s *source) observeOn(ctx context.Context, db *sql.DB, login, query time.Duration) (rep probe.Report, err error) {
	err = s.withConn(ctx, db, login, func(conn driver.Conn) (err error) {
		rep, err = s.detect.Probe(ctx, conn, query)
		return err
	})
	return rep, err
}

// learn makes a report the source's current view.
func (r *Router) learn(ctx context.Context, t *topology, s *source, rep probe.Report) *view {
	v := masterView(rep)
	if s.role != roleMaster {
		v = r.relate(ctx, t, s, rep)
	}
	switch replaced := s.servers.probed(rep.Server); {
	case replaced && s.role == roleMaster && s.moved(rep.Written):
		// Discovery replaces the whole pool and changes the generation in one step. Dropping idle
		// connections would move some writes first, while busy connections stay on the old master.
		r.hunt()
	case replaced:
		s.dropIdle(t.cfg) // the server has restarted, or the name has moved
	}
	if s.view.Swap(v).Server != v.Server {
		s.caughtUp.Store(0)
	}
	return v
}

func masterView(rep probe.Report) *view {
	return &view{Report: rep, at: rep.Written, seen: rep.Written, isMaster: true}
}

// relate decides whether the position in a replica's report belongs to the master's history.
func (r *Router) relate(ctx context.Context, t *topology, s *source, rep probe.Report) *view {
	master, last := t.master.view.Load(), s.view.Load()
	v := &view{Report: rep, why: errMasterUnprobed}
	switch {
	case master == unprobed:
		return v
	case rep.SameServer(&master.Report):
		return masterView(rep)
	case rep.Applied.IsWAL() && rep.SameServer(&last.Report) && last.diverged != "" && last.diverged == master.Server:
		// The master's LSN may overtake it, but a standby cannot rejoin without a restart.
		v.why, v.diverged = probe.ErrDiverged, last.diverged
		return v
	}
	v.why = rep.Follows(&master.Report)
	if v.why == probe.ErrDiverged { // usually the master has just moved on since its last probe
		v.why = errMasterUnprobed
		if t.master.inUse() && t.master.missed() == 0 {
			if now, err := r.ask(t.master).wait(ctx); err == nil {
				// During a switchover, replicas follow the new master before the router does.
				if why := rep.Follows(&now.Report); why != probe.ErrDiverged || !now.ReadOnly {
					v.why, master = why, now
				}
			}
		}
	}
	switch v.why {
	case nil:
		v.at, v.seen = rep.Applied, rep.Visible
	case probe.ErrDiverged:
		v.diverged = master.Server
	case errMasterUnprobed:
		// Reads must go on without a master, and the server was following it until now.
		if last.at != nil && rep.SameServer(&last.Report) {
			v.at, v.seen, v.why = last.at, rep.Visible, nil
			if rep.Continues(&last.Report) && last.at.Covers(last.Applied) {
				v.at = rep.Applied
			}
		}
	}
	return v
}
