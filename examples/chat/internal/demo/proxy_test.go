package demo_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/demo"
)

// host is a machine in memory that can be frozen (it is connected to, and does not read) and cut
// off (connecting to it takes for ever).
type host struct {
	name  string
	conns chan net.Conn
	ended chan struct{}

	mu     sync.Mutex
	frozen chan struct{} // closed when it goes on; nil while it is well
	cut    bool
}

func (h *host) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return &hostConn{Conn: c, host: h}, nil
	case <-h.ended:
		return nil, net.ErrClosed
	}
}
func (h *host) Close() error   { close(h.ended); return nil }
func (h *host) Addr() net.Addr { return &net.TCPAddr{} }

func (h *host) dial(ctx context.Context) (net.Conn, error) {
	h.mu.Lock()
	cut := h.cut
	h.mu.Unlock()
	if cut {
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
	}
	ours, theirs := net.Pipe()
	select {
	case <-h.ended:
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case h.conns <- theirs:
		return ours, nil
	}
}

// stop freezes the host, and cuts it off as well when cut is true; the function that it returns
// ends that.
func (h *host) stop(cut bool) (mend func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.frozen, h.cut = make(chan struct{}), cut
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		close(h.frozen)
		h.frozen, h.cut = nil, false
	}
}

type hostConn struct {
	net.Conn
	host *host
}

func (c *hostConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.host.mu.Lock()
	frozen := c.host.frozen
	c.host.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
	return n, err
}

// Behind the built-in proxy a frozen or cut host costs nobody more than two seconds, and nobody a
// call. Time is simulated: these are the bounds, whatever the machine does.
func TestProxyAbandonsAnUnresponsiveNode(t *testing.T) {
	for name, cut := range map[string]bool{"frozen": false, "cut off": true} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { leaves(t, cut) }) })
	}
}

func newHost(i int) *host {
	return &host{name: fmt.Sprintf("node%d:80", i+1), conns: make(chan net.Conn), ended: make(chan struct{})}
}

// A server that ends takes no connections any more while it still responds: what it received before
// is not cut off.
func TestProxyLetsServersEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(0)
		mux := http.NewServeMux()
		mux.HandleFunc("/api/v4/system/ping", func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("/slow", func(w http.ResponseWriter, r *http.Request) {
			select {
			case <-time.After(20 * time.Second):
				fmt.Fprint(w, "done")
			case <-r.Context().Done():
			}
		})
		server := &http.Server{Handler: mux}
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { _ = server.Serve(h) })
		proxy := demo.NewProxyOn([]string{h.name}, func(ctx context.Context, _, _ string) (net.Conn, error) { return h.dial(ctx) })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wg.Go(func() { proxy.Run(ctx) })
		res := httptest.NewRecorder()
		wg.Go(func() { time.Sleep(time.Second); _ = server.Shutdown(ctx) })
		proxy.ServeHTTP(res, httptest.NewRequestWithContext(ctx, "POST", "/slow", nil))
		require.Equal(t, http.StatusOK, res.Code, res.Body)
		require.Equal(t, "done", res.Body.String())
	})
}

// While no node takes work, for a moment, no request fails; when it lasts, the response is the
// node's own.
func TestProxyWaitsForANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(0)
		begun := time.Now()
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			text, _ := io.ReadAll(r.Body)
			if r.URL.Path == "/never" || time.Since(begun) < 5*time.Second {
				w.WriteHeader(http.StatusServiceUnavailable)
				text = []byte("the reason")
			}
			_, _ = w.Write(text)
		})}
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { _ = server.Serve(h) })
		defer server.Close()
		gone := newHost(1)
		require.NoError(t, gone.Close())
		hosts := map[string]*host{h.name: h, gone.name: gone}
		proxy := demo.NewProxyOn([]string{h.name, gone.name}, func(ctx context.Context, _, addr string) (net.Conn, error) { return hosts[addr].dial(ctx) })
		for _, c := range []struct {
			path, text string
			code       int
		}{{"/soon", "what was sent", http.StatusOK}, {"/never", "the reason", http.StatusServiceUnavailable}} {
			res := httptest.NewRecorder()
			proxy.ServeHTTP(res, httptest.NewRequestWithContext(t.Context(), "POST", c.path, strings.NewReader("what was sent")))
			require.Equal(t, c.code, res.Code, c.path)
			require.Equal(t, c.text, res.Body.String())
		}
	})
}

// Without a node, a browser that navigates gets a page that retries, and other clients get the cause.
func TestProxyExplainsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gone := newHost(0)
		require.NoError(t, gone.Close())
		proxy := demo.NewProxyOn([]string{gone.name}, func(ctx context.Context, _, _ string) (net.Conn, error) { return gone.dial(ctx) })
		for accept, text := range map[string]string{
			"text/html,*/*;q=0.8": "location.reload()",
			"*/*":                 "no node took the request",
		} {
			req := httptest.NewRequestWithContext(t.Context(), "GET", "/", nil)
			req.Header.Set("Accept", accept)
			res := httptest.NewRecorder()
			proxy.ServeHTTP(res, req)
			require.Equal(t, http.StatusBadGateway, res.Code)
			require.Contains(t, res.Body.String(), text)
		}
	})
}

func leaves(t *testing.T, cut bool) {
	hosts := map[string]*host{}
	var addrs []string
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range 3 {
		h := newHost(i)
		mux := http.NewServeMux()
		mux.HandleFunc("/api/v4/system/ping", func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("/name", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, h.name) })
		mux.HandleFunc("/stream", func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, h.name)
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		})
		server := &http.Server{Handler: mux}
		wg.Go(func() { _ = server.Serve(h) })
		defer server.Close()
		hosts[h.name], addrs = h, append(addrs, h.name)
	}
	proxy := demo.NewProxyOn(addrs, func(ctx context.Context, _, addr string) (net.Conn, error) { return hosts[addr].dial(ctx) })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	wg.Go(func() { proxy.Run(ctx) })
	time.Sleep(time.Second)

	call := func(path string) string {
		res := httptest.NewRecorder()
		proxy.ServeHTTP(res, httptest.NewRequestWithContext(ctx, "GET", path, nil))
		require.Equal(t, http.StatusOK, res.Code, res.Body)
		return res.Body.String()
	}
	type end struct {
		name string
		at   time.Time
	}
	ends := make(chan end, 3)
	for range 3 { // one on each, in turn
		wg.Go(func() { name := call("/stream"); ends <- end{name, time.Now()} })
		synctest.Wait()
	}
	if !cut { // one probe without a response is tolerated: the machine may be busy
		mend := hosts["node1:80"].stop(false)
		time.Sleep(800 * time.Millisecond)
		mend()
		time.Sleep(2 * time.Second)
		require.Empty(t, ends)
	}
	begun := time.Now()
	mend := hosts["node1:80"].stop(cut)
	for range 9 {
		sent := time.Now()
		require.NotEqual(t, "node1:80", call("/name"))
		require.LessOrEqual(t, time.Since(sent), 2*time.Second)
	}
	first := <-ends
	require.Equal(t, "node1:80", first.name, "its clients must go elsewhere")
	require.LessOrEqual(t, first.at.Sub(begun), 2*time.Second)
	mend()
	time.Sleep(2 * time.Second)
	seen := map[string]bool{}
	for range 3 {
		seen[call("/name")] = true
	}
	require.Len(t, seen, 3, "it takes part again")
	require.Empty(t, ends, "nobody else was disturbed")
}
