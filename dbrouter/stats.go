package dbrouter

import (
	"database/sql"
	"net"
	"strings"
	"time"
)

// Stats is the state of a router.
type Stats struct {
	Generation    uint64        // counts the replacements of the pools
	Sources       []SourceStats // the master first
	Master        string        // the data source that is the master now, without its password; it changes with FollowMaster
	ReadsMoved    uint64        // attempts of reads that were made again on another source
	ReadsToMaster uint64        // statements of Readers that write or lock, and ran on the master
	ReadsExtra    int           // reads under way on the master because all replicas trail too far
	OwnWaited     uint64        // reads of sessions for which a replica had to be waited for, or asked
	OwnOnMaster   uint64        // reads of sessions that the master served because no replica had come so far
	MasterSought  time.Time     // since when a master that accepts writes is being looked for; zero: it is there
	DrainingPools int           // replaced, and not closed or still holding connections
	DrainingConns int           // connections in use there
}

// SourceStats is the state of one data source.
type SourceStats struct {
	Role      string        // master, replica, search replica; for SQLite also "reads of the master"
	Address   string        // the data source without its password
	Server    string        // its host:port/database, where the data source tells one; else as Address. It is made for labels.
	Healthy   bool          // in use; for the master: it answered the last probe
	Standby   bool          // when last seen it followed another server, or was read only
	Lagging   bool          // out of use for its lag alone
	Share     int           // of its reads after coming back, in eighths
	Lag       int64         // bytes of log that it trails the master by; -1: unknown
	LagTime   time.Duration // since when the master has what it has not; -1 ns: unknown
	Latency   time.Duration // of the last probe
	Failed    uint64        // calls that met it away
	MovedHere uint64        // reads that it took over from others that were away
	Slow      uint64        // statements that took longer than SlowQuery
	Frozen    int           // connections left behind in calls that the server does not answer
	LastError string
	ErrorAt   time.Time
	Pool      sql.DBStats
}

// Stats returns the state now. It asks no server: probes keep it fresh within MonitorInterval.
func (r *Router) Stats() Stats {
	t := r.top.Load()
	st := Stats{Generation: t.generation, Master: t.master.name, ReadsMoved: r.moved.Load(), ReadsToMaster: r.toMaster.Load(),
		ReadsExtra: int(r.extra.Load()), OwnWaited: r.own.waited.Load(), OwnOnMaster: r.own.master.Load()}
	r.mu.Lock()
	if r.chase != nil {
		st.MasterSought = r.chase.since
	}
	r.mu.Unlock()
	for _, s := range t.sources() {
		st.Sources = append(st.Sources, s.stats())
	}
	r.drainMu.Lock()
	defer r.drainMu.Unlock()
	st.DrainingPools = len(r.draining)
	for s := range r.draining {
		st.DrainingConns += s.db.Stats().InUse
	}
	return st
}

func (s *source) stats() SourceStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := SourceStats{Role: string(s.role), Address: s.name, Server: serverOf(s), Healthy: s.healthy, Standby: s.state.last.ReadOnly,
		Lagging: s.lags, Share: s.weight, Lag: s.state.lag, LagTime: s.state.age, Latency: s.state.last.Latency,
		Failed: s.counts.failed.Load(), MovedHere: s.counts.moved.Load(), Slow: s.counts.slow.Load(), Frozen: s.conns.Abandoned(), ErrorAt: s.state.errAt, Pool: s.db.Stats()}
	if s.state.err != nil {
		st.LastError = redactIn(s.state.err.Error(), s.dsn)
	}
	return st
}

// serverOf names the server and database of a source.
func serverOf(s *source) string {
	if e := endpoint(s.dialect, s.dsn); e != s.dsn {
		if f := strings.Split(e, " "); len(f) == 3 {
			return net.JoinHostPort(f[0], f[1]) + "/" + f[2]
		}
	}
	return s.name
}
