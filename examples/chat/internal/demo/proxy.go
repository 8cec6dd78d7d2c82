package demo

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	probeInterval = 250 * time.Millisecond
	probeTimeout  = 500 * time.Millisecond
	dialTimeout   = time.Second
	maxReplay     = 64 << 10         // bytes of a request body that are kept to send it to another node
	holdTimeout   = 10 * time.Second // how long a request waits for a node that takes it
	holdInterval  = 50 * time.Millisecond
)

// Proxy is the load balancer of the demo: it asks each node whether it is ready, sends requests and WebSockets to those that are, tries the
// next one when a node does not take a request, and closes the connections of a node that stopped answering: within 2 s of its being paused or
// cut off, whoever was on it is elsewhere.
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
			r.Out.URL.Scheme, r.Out.URL.Host = "http", r.In.Host // the transport chooses the node
			r.Out.Host = r.In.Host
			r.SetXForwarded()
		},
		Transport:    p,
		ErrorHandler: p.fail,
		ErrorLog:     slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return p
}

// SetPatience says how many probes in a row, of half a second each, a node may leave unanswered before it loses its connections: 2 by default. Call
// it before Run.
func (p *Proxy) SetPatience(probes int) {
	for _, b := range p.backends {
		b.patience = probes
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

func (p *Proxy) fail(w http.ResponseWriter, _ *http.Request, err error) {
	if errors.Is(err, context.Canceled) {
		return
	}
	w.Header().Set("Retry-After", "1")
	http.Error(w, "no node took the request: "+err.Error(), http.StatusBadGateway)
}

// RoundTrip sends the request to the first node, in turn, that takes it. While none does it is kept for a while, and then answered as the last node
// did. A request that may have been carried out is not sent again unless it is safe to.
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
		if err := wait(r.Context(), holdInterval); err != nil {
			return nil, err
		}
	}
}

// offer asks one node after the other. It reports whether none took the request, and then what the last one said that answered.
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
		case failed != nil && r.Context().Err() == nil && replayable && (notSent(failed) || safe(r)):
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

// order is the nodes in turn, the ready ones first.
func (p *Proxy) order() []*backend {
	n := len(p.backends)
	start := int(p.next.Add(1) % uint64(n))
	turn := append(slices.Clone(p.backends[start:]), p.backends[:start]...)
	slices.SortStableFunc(turn, func(a, b *backend) int {
		switch {
		case a.ready.Load() == b.ready.Load():
			return 0
		case a.ready.Load():
			return -1
		}
		return 1
	})
	return turn
}

// buffer reads a small body so that it can be sent again; a large or unbounded one is passed on once.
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

func notSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

func safe(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// backend is one node as the proxy sees it.
type backend struct {
	addr      string
	transport *http.Transport
	probe     *http.Client
	ready     atomic.Bool
	patience  int // probes without an answer, one after the other, that cost a node its connections

	mu    sync.Mutex
	conns map[*trackedConn]struct{}
}

func newBackend(addr string, dial dial) *backend {
	b := &backend{addr: addr, patience: 2, conns: map[*trackedConn]struct{}{}}
	patient := dial
	dial = func(ctx context.Context, network, addr string) (net.Conn, error) { // a request that ends does not end its dial
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return patient(ctx, network, addr)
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

// watch keeps ready true while the node says that it is.
func (b *backend) watch(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	missed := 0
	for {
		answered, ready := b.ask(ctx)
		if was := b.ready.Swap(ready); was != ready {
			log.Debug("node changed", "addr", b.addr, "ready", ready)
		}
		if missed++; answered {
			missed = 0
		}
		if missed >= b.patience { // paused or cut off: its clients must go elsewhere
			b.closeAll()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (b *backend) ask(ctx context.Context) (answered, ready bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.addr+"/api/v4/system/ping", nil)
	if err != nil {
		return false, false
	}
	res, err := b.probe.Do(req)
	if err != nil {
		// A node that refuses is ending, or has ended: its connections close by themselves, each after its last answer.
		ending := errors.Is(err, errRefused) || errors.Is(err, errReset) || errors.Is(err, io.EOF)
		return ending, false
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(res.Body, maxReplay))
	return true, res.StatusCode == http.StatusOK
}

// trackedConn is a connection to a node that can be closed when the node stops answering.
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
