package dbrouter

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/sqlconn"
	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/wake"
)

const (
	// witnessInterval is the time between the pings that keep a witness open.
	witnessInterval = 10 * time.Second
	// witnessProbes is how many probes in a row, probeTimeout apart, must overtake a ping.
	witnessProbes = 5
	// longOutage is the time after which TCP retransmits too rarely to end a dead connection soon.
	longOutage = 10 * time.Second
)

var errSilent = errors.New("dbrouter: the data source responds only on new connections")

// A witness is an idle connection that tells a stall from the loss of a source's connections, as
// when a pod or a proxy is replaced and the server's identity stays the same. The pool cannot show
// that, because a dead connection looks like one that runs a slow query.
//
// When a probe succeeds after one has timed out, the witness is pinged. It sends nothing during the
// outage, so TCP's backoff does not delay that ping.
type witness struct {
	connector *sqlconn.Connector
	responded chan struct{} // signals a good probe or a refusal
	started   chan struct{} // closed after the first attempt to connect
	refused   atomic.Pointer[time.Time]

	// These belong to the goroutine of watchConns.
	conn    driver.Conn // or nil
	opened  time.Time
	fragile bool // the last ping failed, as it does if the server closes idle connections early

	mu     sync.Mutex
	outage outage
	good   time.Time // the start of the last good probe
}

func newWitness(opts sqlconn.Options) *witness {
	return &witness{connector: sqlconn.NewConnector(opts), responded: make(chan struct{}, 1), started: make(chan struct{})}
}

// awaitWitness gives the master's witness a moment to connect, so that it covers the first calls.
func (t *topology) awaitWitness() {
	if t.dialect != dialect.SQLite && !t.masterUnseen {
		select {
		case <-t.master.witness.started:
		case <-time.After(reprobeTimeout):
		}
	}
}

// An outage has the start times of a probe that timed out, of the last good one before it, and of
// the last one that failed since.
type outage struct{ good, first, last time.Time }

// noteProbe records the result of a probe.
func (w *witness) noteProbe(began time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err == nil:
		w.good = began
		wake.Send(w.responded)
	case w.outage.first.IsZero() && errors.Is(err, context.DeadlineExceeded):
		w.outage = outage{w.good, began, began}
	case !w.outage.first.IsZero() && began.After(w.outage.last) && !errors.Is(err, context.Canceled):
		w.outage.last = began
	}
}

// noteRefusal makes the witness give up its connection for a minute if the server has none left.
func (w *witness) noteRefusal(err error) {
	if dialect.Is(err, dialect.Overloaded) {
		w.refused.Store(new(time.Now()))
		wake.Send(w.responded)
	}
}

func (w *witness) yields() bool {
	at := w.refused.Load()
	return at != nil && time.Since(*at) < time.Minute
}

// takeOutage extends o by what noteProbe has recorded since the last call.
func (w *witness) takeOutage(o outage) outage {
	w.mu.Lock()
	defer w.mu.Unlock()
	o = outage{cmp.Or(o.good, w.outage.good), cmp.Or(o.first, w.outage.first), cmp.Or(w.outage.last, o.last)}
	w.outage = outage{}
	return o
}

// watchConns keeps a witness for s, and ends the calls on dead connections. It goes on while a
// replaced source drains.
func (r *Router) watchConns(ctx context.Context, s *source) {
	w := s.witness
	defer w.close()
	w.open(ctx, s)
	close(w.started)
	for checked := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-w.responded:
		}
		o, t := w.takeOutage(outage{}), r.top.Load()
		if o.first.IsZero() && time.Since(checked) < witnessInterval && !w.yields() {
			continue
		}
		err := w.ping(ctx, s)
		idle := time.Since(checked)
		if err != nil {
			o = w.takeOutage(o)
		}
		// The witness alone proves nothing: a probe must have met silence too.
		lost := err == errSilent || err != nil && !w.fragile && o.last.Sub(o.first) >= longOutage
		if lost && err != errSilent {
			_ = backoff.Sleep(ctx, witnessProbes*probeTimeout) // the time that a silent ping gives the pool
			lost = !s.closesIdle(ctx, idle)
		}
		// A response on a connection from before the outage shows that only idle ones were lost.
		before := s.conns.Survivor(o.last)
		refuted := before.Before(o.good) && before.Before(o.first)
		if lost && !refuted && w.opened.Before(before) && ctx.Err() == nil {
			r.log(t).Warn("closing dead connections", "role", string(s.role), "source", s.name)
			s.conns.DeclareDead(before, errSilent)
			s.dropIdle(t.cfg)
		}
		w.fragile = err != nil && o.first.IsZero()
		if life := t.cfg.ConnMaxLifetime; err != nil || w.yields() || life > 0 && time.Since(w.opened) > max(life, time.Minute) {
			w.close()
		}
		w.open(ctx, s)
		checked = time.Now()
	}
}

// closesIdle reports whether the server is known to close a connection that is idle for d.
func (s *source) closesIdle(ctx context.Context, d time.Duration) bool {
	var limit time.Duration
	_ = s.withConn(ctx, s.probePool, s.loginTimeout(probeTimeout), func(conn driver.Conn) (err error) {
		limit, err = s.prober.IdleTimeout(ctx, conn, s.slack.Of(probeTimeout))
		return err
	})
	return limit > 0 && limit < d+time.Second // The server began to count a little earlier.
}

// open connects unless the witness is open. On a server that is nearly full, the probes come first.
func (w *witness) open(ctx context.Context, s *source) {
	if w.conn == nil && !w.yields() && s.withConn(ctx, s.probePool, s.loginTimeout(probeTimeout), func(driver.Conn) error { return nil }) == nil {
		w.conn, _ = w.connector.Connect(ctx) // watchConns tries again
		w.opened = time.Now()
	}
}

func (w *witness) close() {
	if w.conn != nil {
		_ = w.conn.Close()
		w.conn = nil
	}
}

// ping returns the result of a ping, or errSilent. It counts probes instead of time, so that a
// stall of the server or of this process does not count against the connection.
func (w *witness) ping(ctx context.Context, s *source) error {
	conn, ok := w.conn.(driver.Pinger)
	if !ok {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	wg.Go(func() { result <- conn.Ping(ctx) })
	for good, need := 0, witnessProbes; good < need; {
		select {
		case err := <-result:
			return err
		case <-time.After(probeTimeout):
		}
		good++
		if _, err := s.probe(ctx); err != nil {
			good, need = 0, need+3 // TCP may now delay the ping for as long as the outage has lasted
		}
	}
	return errSilent
}
