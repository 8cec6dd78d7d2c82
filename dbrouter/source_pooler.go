package dbrouter

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/gate"
	"github.com/nines-go/nines/internal/cpulag"
	"github.com/nines-go/nines/internal/datasource"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/sqlconn"
)

// poolerFull matches PgBouncer's refusals at max_client_conn, and at its limits for a database and a
// user. All of its errors have the same code.
var poolerFull = regexp.MustCompile(`no more connections allowed|client connections exceeded`)

// classifyOn is like classify for an error of s. A replica whose pooler is full is only busy. For
// the master that stays a connection failure, after which a write waits and tries again.
func (t *topology) classifyOn(s *source, err error) Fault {
	fault := t.classify(err)
	replicaRefusedLogin := fault == FaultConnection && s.isReplica() && loginFailed(err)
	full := replicaRefusedLogin && dialect.State(err) == "08P01" && poolerFull.MatchString(sqlconn.DriverText(err))
	if full && !t.programClassifies(err) {
		return FaultBusy
	}
	return fault
}

// warnAboutLibPQ logs, once for each router, the data sources on which a call can run another
// client's statement. Without binary_parameters, lib/pq sends a statement and its arguments in two
// exchanges, between which a pooler can switch sessions. That cannot happen in a transaction, so a
// program may work as it is, and the data sources are not refused.
func (r *Router) warnAboutLibPQ(t *topology) {
	if !t.cfg.Pooler || !usesLibPQ(t.cfg, t.master.conns.Driver()) {
		return
	}

	var unsafe []string
	for _, dsn := range t.layout.all() {
		if !datasource.BinaryParameters(dsn) {
			unsafe = append(unsafe, Redact(dsn))
		}
	}
	if len(unsafe) > 0 && !r.warnedAboutLibPQ.Swap(true) {
		r.log(t).Warn("with lib/pq behind a pooler, a call can run another client's statement",
			"sources", unsafe,
			"remedy", "use pgx, or add binary_parameters=yes to each data source and pass jsonb values as strings")
	}
}

// usesLibPQ reports whether d is lib/pq. A wrapper hides the driver's type, so the name "postgres"
// then decides, provided that the program has such a driver.
func usesLibPQ(cfg *Config, d driver.Driver) bool {
	mayBeWrapped := cfg.Connector != nil && fmt.Sprintf("%T", d) != "*stdlib.Driver" // pgx
	named := cfg.DriverName == "postgres" && slices.Contains(sql.Drivers(), "postgres")
	return dialect.IsLibPQ(d) || (mayBeWrapped && named)
}

// poolerGates returns the gates of the router's sources that have the same address as s.
func (s *source) poolerGates() (gates []*gate.Gate) {
	r := s.router.Load()
	if r == nil || r.top.Load() == nil {
		return nil
	}

	for _, other := range r.top.Load().sources() {
		if slices.Equal(other.hosts, s.hosts) {
			gates = append(gates, other.gate)
		}
	}
	return gates
}

// sentinel is the source's gate.Sentinel. It has a connection of its own, and ends with the source.
func (s *source) sentinel(ctx context.Context, closedFor time.Duration, loggedIn func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.lifetime, cancel)()

	// A pooler that looks passwords up on its server queues logins too, so these back off.
	login, cancelLogin := cpulag.WithTimeout(ctx, max(s.testSlack.Of(s.loginTimeout(probeTimeout)), closedFor/2))
	defer cancelLogin()
	conn, err := s.probeConnector.Connect(login)
	if err != nil && contextEnded(login) {
		return context.DeadlineExceeded
	}
	if err != nil {
		return err
	}
	defer conn.Close()

	loggedIn()
	err = s.prober.Ping(ctx, conn)
	if ctx.Err() != nil {
		return context.DeadlineExceeded
	}
	return err
}
