package demo

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/sched/backoff"
)

const (
	probeInterval = 250 * time.Millisecond
	probeTimeout  = 500 * time.Millisecond
	dialTimeout   = time.Second
	maxReplay     = 64 << 10         // the largest request body that can be retried
	holdTimeout   = 10 * time.Second // how long a request waits for a node to accept it
	holdInterval  = 50 * time.Millisecond
)

// Proxy is the demo's load balancer. It probes the nodes' readiness, prefers ready nodes, and tries
// the next node if one refuses a request. It closes the connections of a node that stops
// responding, so clients leave a paused node within 2 s.
type Proxy struct {
	backends []*backend
	next     atomic.Uint64
	reverse  *httputil.ReverseProxy
	log      *slog.Logger
}

// NewProxy returns a proxy in front of the nodes at addrs (host:port).
func NewProxy(addrs []string, log *slog.Logger) *Proxy {
	return newProxy(addrs, log, new(net.Dialer).DialContext)
}

type dial func(ctx context.Context, network, addr string) (net.Conn, error)

func newProxy(addrs []string, log *slog.Logger, dial dial) *Proxy {
	p := &Proxy{log: log}
	for _, a := range addrs {
		p.backends = append(p.backends, newBackend(a, dial))
	}

	p.reverse = &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = r.In.Host // the transport chooses the node
			r.Out.Host = r.In.Host
			r.SetXForwarded()
		},
		Transport:    p,
		ErrorHandler: p.fail,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return p
}

// SetMaxMissedProbes sets how many consecutive probes a node may miss before its connections are
// closed. A probe times out after half a second, and the default is 2. Call it before Run.
func (p *Proxy) SetMaxMissedProbes(probes int) {
	for _, b := range p.backends {
		b.maxMissedProbes = probes
	}
}

// Run probes the nodes until ctx ends.
func (p *Proxy) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, b := range p.backends {
		wg.Go(func() { b.watch(ctx, p.log) })
	}
	wg.Wait()
	for _, b := range p.backends {
		b.closeAll()
	}
}

func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.reverse.ServeHTTP(w, r)
}

// outagePage reloads itself until a node responds.
//
//go:embed proxy_outage.html
var outagePage []byte

func (p *Proxy) fail(w http.ResponseWriter, r *http.Request, err error) {
	if errors.Is(err, context.Canceled) {
		return
	}

	w.Header().Set("Retry-After", "1")
	if r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), "text/html") {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.WriteHeader(http.StatusBadGateway)
		_, _ = w.Write(outagePage)
		return
	}
	http.Error(w, "no node took the request: "+err.Error(), http.StatusBadGateway)
}

// RoundTrip sends the request to the first node that accepts it. If none does within holdTimeout,
// it returns the last node's response. Only GET and HEAD are retried after they may have run.
func (p *Proxy) RoundTrip(r *http.Request) (*http.Response, error) {
	body, replayable, err := buffer(r)
	if err != nil {
		return nil, err
	}

	for end := time.Now().Add(holdTimeout); ; {
		res, again, err := p.offer(r, body, replayable)
		if !again || !replayable || time.Now().After(end) {
			return res, err
		}

		if res != nil {
			res.Body.Close()
		}
		if err := backoff.Sleep(r.Context(), holdInterval); err != nil {
			return nil, err
		}
	}
}

// offer tries each node once. If none accepts the request, again is true and refusal is the last
// response with status 503.
func (p *Proxy) offer(r *http.Request, body []byte, replayable bool) (refusal *http.Response, again bool, err error) {
	for _, b := range p.order() {
		out := r.Clone(r.Context())
		if body != nil {
			out.Body = io.NopCloser(bytes.NewReader(body))
		}
		res, failed := b.transport.RoundTrip(out)
		switch {
		case failed == nil && res.StatusCode == http.StatusServiceUnavailable && replayable:
			if refusal != nil {
				refusal.Body.Close()
			}
			refusal = res
			continue
		case failed != nil && r.Context().Err() == nil && replayable && mayRetry(r, failed):
			err = failed
			continue
		}

		if refusal != nil {
			refusal.Body.Close()
		}
		return res, false, failed
	}

	if refusal != nil {
		err = nil
	}
	return refusal, true, err
}

// order returns the nodes in round-robin order, with the ready ones first.
func (p *Proxy) order() []*backend {
	n := len(p.backends)
	start := int(p.next.Add(1) % uint64(n))
	rotated := append(slices.Clone(p.backends[start:]), p.backends[:start]...)
	slices.SortStableFunc(rotated, func(a, b *backend) int {
		switch {
		case a.ready.Load() == b.ready.Load():
			return 0
		case a.ready.Load():
			return -1
		}
		return 1
	})
	return rotated
}

// buffer reads a small body so that it can be sent again. A large or unbounded one is sent once.
func buffer(r *http.Request) (body []byte, replayable bool, err error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, true, nil
	}
	if r.ContentLength < 0 || r.ContentLength > maxReplay {
		return nil, false, nil
	}
	body, err = io.ReadAll(r.Body)
	return body, true, err
}

// mayRetry reports whether a request that has failed with err may go to another node: it was never
// sent, or repeating it is harmless.
func mayRetry(r *http.Request, err error) bool { return notSent(err) || safe(r) }

func notSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

func safe(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// backend is one node as the proxy sees it.
type backend struct {
	addr            string
	transport       *http.Transport
	probe           *http.Client
	ready           atomic.Bool
	maxMissedProbes int // consecutive missed probes after which its connections are closed

	mu    sync.Mutex
	conns map[*trackedConn]struct{}
}

func newBackend(addr string, dial dial) *backend {
	b := &backend{addr: addr, maxMissedProbes: 2, conns: map[*trackedConn]struct{}{}}
	unbounded := dial
	// Canceling a request does not cancel its dial, so each dial needs a timeout.
	dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return unbounded(ctx, network, addr)
	}

	b.transport = &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			c, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return b.track(c), nil
		},
		MaxIdleConnsPerHost: 64,
		DisableCompression:  true,
	}
	b.probe = &http.Client{Timeout: probeTimeout, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	return b
}

// watch probes the node and keeps ready up to date.
func (b *backend) watch(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()

	missed := 0
	for {
		responded, ready := b.probeOnce(ctx)
		was := b.ready.Swap(ready)
		if was != ready {
			log.Debug("node changed", "addr", b.addr, "ready", ready)
		}

		missed++
		if responded {
			missed = 0
		}
		if missed >= b.maxMissedProbes { // The node is paused or cut off, so its clients must move.
			b.closeAll()
		}

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (b *backend) probeOnce(ctx context.Context) (responded, ready bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.addr+"/api/v4/system/ping", nil)
	if err != nil {
		return false, false
	}

	res, err := b.probe.Do(req)
	if err != nil {
		// A node that refuses connections is shutting down or has exited. Its connections close by
		// themselves after their last response.
		ending := errors.Is(err, errRefused) || errors.Is(err, errReset) || errors.Is(err, io.EOF)
		return ending, false
	}

	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(res.Body, maxReplay))
	return true, res.StatusCode == http.StatusOK
}

// trackedConn is a connection to a node that can be closed when the node stops responding.
type trackedConn struct {
	net.Conn
	backend *backend
}

func (b *backend) track(c net.Conn) *trackedConn {
	t := &trackedConn{Conn: c, backend: b}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.conns[t] = struct{}{}
	return t
}

func (c *trackedConn) Close() error {
	c.backend.mu.Lock()
	delete(c.backend.conns, c)
	c.backend.mu.Unlock()
	return c.Conn.Close()
}

func (b *backend) closeAll() {
	b.mu.Lock()
	conns := make([]*trackedConn, 0, len(b.conns))
	for c := range b.conns {
		conns = append(conns, c)
	}
	b.mu.Unlock()

	for _, c := range conns {
		c.Close()
	}
}
