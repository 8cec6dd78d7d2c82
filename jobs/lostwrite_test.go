package jobs_test

import (
	"database/sql"
	"io"
	"net"
	"regexp"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// crashingDialer imitates a server that dies after it commits a write, before it responds.
type crashingDialer struct {
	armed, down atomic.Bool
	refusal     error // of dials while it is down; if nil, the server is back at once
}

func (d *crashingDialer) DialTimeout(network, addr string, _ time.Duration) (net.Conn, error) {
	return d.Dial(network, addr)
}

func (d *crashingDialer) Dial(network, addr string) (net.Conn, error) {
	if d.down.Load() {
		if d.refusal != nil {
			return nil, d.refusal
		}
		d.armed.Store(false)
		d.down.Store(false)
	}
	conn, err := net.Dial(network, addr)
	if err != nil {
		return nil, err
	}
	return crashingConn{conn, d}, nil
}

// committed matches PostgreSQL's response to a write, followed by the status "not in a transaction".
var committed = regexp.MustCompile("(INSERT 0 1|UPDATE 1|DELETE 1|COMMIT)\x00Z\x00\x00\x00\x05I")

type crashingConn struct {
	net.Conn
	d *crashingDialer
}

func (c crashingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.d.down.Load() || c.d.armed.Load() && committed.Match(p[:n]) {
		c.d.down.Store(true)
		return 0, io.EOF
	}
	return n, err
}

// database/sql repeats a statement after lib/pq has lost its response, and reports only the failed
// dial.
func TestCrashAfterACommitIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	ctx, b := t.Context(), newTestbed(t, "postgres")
	connector, err := pq.NewConnector(b.dsn)
	require.NoError(t, err)
	d := crashingDialer{refusal: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}}
	connector.Dialer(&d)
	db := sqlx.NewDb(sql.OpenDB(connector), "postgres")
	defer db.Close()
	r := b.runner(func(cfg *jobs.Config) { cfg.DB = db })
	id, err := r.Enqueue(ctx, note{}, nil)
	require.NoError(t, err)

	unknown := func(err error) {
		t.Helper()
		assert.True(t, d.down.Swap(false), "the write has committed")
		assert.ErrorIs(t, err, jobs.ErrUnknownOutcome)
	}
	rate := jobs.RateLimit{Max: 1, Interval: time.Minute}
	d.armed.Store(true)
	unknown(r.SetSchedule(ctx, "s", jobs.Every(time.Hour), note{}, nil))
	unknown(r.SetSchedule(ctx, "s", jobs.Every(time.Minute), note{}, nil))
	unknown(r.PauseSchedule(ctx, "s", true))
	unknown(r.RunNow(ctx, "s"))
	unknown(r.Unschedule(ctx, "s"))
	unknown(r.SetTenantRateLimit(ctx, "a", rate))
	unknown(r.SetRateLimit(ctx, "q", rate))
	unknown(r.PauseQueue(ctx, "q", true))
	unknown(r.Cancel(ctx, id))
	unknown(r.Retry(ctx, id))
	_, err = r.Enqueue(ctx, note{}, nil)
	unknown(err)

	d.down.Store(true)
	err = r.SetTenantRateLimit(ctx, "a", rate)
	assert.ErrorIs(t, err, syscall.ECONNREFUSED)
	assert.NotErrorIs(t, err, jobs.ErrUnknownOutcome, "nothing was sent")
	d.down.Store(false)

	d.refusal = &pq.Error{Code: "57P03", Message: "the database system is in recovery mode"}
	unknown(r.SetTenantRateLimit(ctx, "a", rate))

	d.refusal = nil
	assert.NoError(t, r.SetSchedule(ctx, "s", jobs.Every(time.Hour), note{}, nil), "it is repeated")
	assert.False(t, d.armed.Load(), "a response was lost")
}
