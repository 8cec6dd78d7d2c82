package natsbroker

import (
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"sync"

	"github.com/nats-io/nats.go"
)

// A pipeline sends the requests of concurrent callers together. With Conn.RequestMsg, each caller
// wakes the connection's flusher, which the scheduler then runs before the next caller, so each
// request costs the client and the server system calls of its own.
type pipeline struct {
	conn  *nats.Conn
	inbox string // the prefix of the reply subjects

	sending sync.Mutex // held while calls are passed to the connection, which can block

	mu      sync.Mutex
	sub     *nats.Subscription // receives the responses; nil before the first request
	closed  bool               // further requests use Conn.RequestMsgWithContext
	lastID  uint64
	queue   []*call          // not sent yet; the caller of the first one sends all
	pending map[string]*call // by reply subject
}

// A call is a request that waits for its response.
type call struct {
	ctx      context.Context
	request  *nats.Msg
	done     chan struct{} // closed when response or err is set
	response *nats.Msg
	err      error
}

var errPipelineClosed = errors.New("the pipeline is closed")

func newPipeline(conn *nats.Conn) *pipeline {
	// The permissions of a connection with the old request style may not cover the reply subjects.
	return &pipeline{
		conn:    conn,
		inbox:   conn.NewInbox() + ".",
		closed:  conn.Opts.UseOldRequestStyle,
		pending: map[string]*call{},
	}
}

// request is like Conn.RequestMsgWithContext. It sets m.Reply, and may use m after it has returned.
func (p *pipeline) request(ctx context.Context, m *nats.Msg) (*nats.Msg, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	c := &call{ctx: ctx, request: m, done: make(chan struct{})}
	first, err := p.enqueue(c)
	if errors.Is(err, errPipelineClosed) {
		return p.conn.RequestMsgWithContext(ctx, m)
	} else if err != nil {
		return nil, err
	}

	if first {
		runtime.Gosched() // lets the callers that are ready to run join the queue
		p.send()
	}

	select {
	case <-c.done:
	case <-ctx.Done():
		p.finish(m.Reply, nil, ctx.Err())
		<-c.done
	}
	return c.response, c.err
}

// enqueue adds a call and reports whether it is the first in the queue.
func (p *pipeline) enqueue(c *call) (first bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false, errPipelineClosed
	}

	if p.sub == nil {
		if p.sub, err = p.conn.Subscribe(p.inbox+"*", p.receive); err != nil {
			return false, err
		}
		p.sub.SetClosedHandler(func(string) { p.failAll() })
	}

	p.lastID++
	c.request.Reply = p.inbox + strconv.FormatUint(p.lastID, 36)
	p.pending[c.request.Reply] = c
	p.queue = append(p.queue, c)
	return len(p.queue) == 1, nil
}

// send passes the queue to the connection. It skips the calls that have timed out meanwhile, which
// would otherwise pile up behind a slow server.
func (p *pipeline) send() {
	p.sending.Lock()
	defer p.sending.Unlock()

	p.mu.Lock()
	calls := p.queue
	p.queue = nil
	p.mu.Unlock()

	for _, c := range calls {
		if c.ctx.Err() != nil {
			continue
		}
		if err := p.conn.PublishMsg(c.request); err != nil {
			p.finish(c.request.Reply, nil, err)
		}
	}
}

// receive ends the call to which a message responds. Status 503 means that there is no responder.
func (p *pipeline) receive(m *nats.Msg) {
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		p.finish(m.Subject, nil, nats.ErrNoResponders)
		return
	}
	p.finish(m.Subject, m, nil)
}

// finish ends the call with a reply subject, unless it has ended.
func (p *pipeline) finish(reply string, response *nats.Msg, err error) {
	p.mu.Lock()
	c := p.pending[reply]
	delete(p.pending, reply)
	p.unsubscribeIfUnusedLocked()
	p.mu.Unlock()

	if c != nil {
		c.response = response
		c.err = err
		close(c.done)
	}
}

// failAll ends the calls that can get no response, because the connection is closed or draining.
func (p *pipeline) failAll() {
	p.mu.Lock()
	p.closed = true
	replies := slices.Collect(maps.Keys(p.pending))
	p.mu.Unlock()

	for _, reply := range replies {
		p.finish(reply, nil, nats.ErrConnectionClosed)
	}
}

// close ends the subscription to responses once the calls in flight have ended.
func (p *pipeline) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.unsubscribeIfUnusedLocked()
}

// unsubscribeIfUnusedLocked ends the subscription to responses after close, once no call waits for
// one.
func (p *pipeline) unsubscribeIfUnusedLocked() {
	if p.closed && p.sub != nil && len(p.pending) == 0 {
		_ = p.sub.Unsubscribe() // fails only if the subscription has ended
		p.sub = nil
	}
}
