package deploy_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// nginx runs the shipped file.
func nginx(f *fleet, host int) (kill func()) {
	shipped, err := filepath.Abs("nginx.conf")
	require.NoError(f.t, err)
	return f.proxy(host, "nginx", nginxArgs(f.t, shipped)...)
}

// nginxArgs returns the arguments that run a file in the frame that a distribution has around it.
func nginxArgs(t testing.TB, file string) []string {
	dir := t.TempDir()
	var paths strings.Builder
	for _, p := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		fmt.Fprintf(&paths, "%s_temp_path %s/%s;\n", p, dir, p)
	}
	frame := fmt.Sprintf("daemon off; master_process off; pid %[1]s/pid; error_log %[1]s/error.log;\nevents { worker_connections 8192; }\nhttp {\naccess_log off;\n%[2]sinclude %[3]s;\n}\n", dir, paths.String(), file)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(frame), 0o600))
	return []string{"-p", dir, "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf")}
}

// haproxy runs the shipped file; only the place of its command socket differs. It returns that.
func haproxy(f *fleet, host int) (commands string) {
	dir := f.t.TempDir()
	text, err := os.ReadFile("haproxy.cfg")
	require.NoError(f.t, err)
	file := filepath.Join(dir, "haproxy.cfg")
	require.NoError(f.t, os.WriteFile(file, []byte(strings.Replace(string(text), "/run/haproxy/admin.sock", dir+"/s", 1)), 0o600))
	f.proxy(host, "haproxy", "-f", file, "-db")
	return dir + "/s"
}

// calls are the requests of 8 clients through the proxy, one after the other, each on a new
// connection.
type calls struct {
	ended   chan struct{}
	clients sync.WaitGroup

	mu     sync.Mutex
	n      int
	failed []string
	quick  [8]int    // of each client, how many of its last calls did not wait for a server
	waited time.Time // when the last call ended that did
}

func (f *fleet) calls() *calls {
	c := &calls{ended: make(chan struct{})}
	for i := range c.quick {
		c.clients.Go(func() {
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for {
				select {
				case <-c.ended:
					return
				case <-tick.C:
				}
				begun := time.Now()
				code, err := f.get("http://" + proxyAddr + "/api/v4/config")
				c.mu.Lock()
				c.n++
				if c.quick[i]++; time.Since(begun) > 900*time.Millisecond { // the proxies' own timeout is a second
					c.quick[i], c.waited = 0, time.Now()
				}
				if err != nil || code != http.StatusOK {
					c.failed = append(c.failed, fmt.Sprint(code, " ", err))
				}
				c.mu.Unlock()
			}
		})
	}
	return c
}

// flow reports whether no client has waited in its last calls.
func (c *calls) flow() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Min(c.quick[:]) >= 6
}

// end ends the calls, of which at most so many may have failed.
func (c *calls) end(t *testing.T, most int) {
	t.Helper()
	close(c.ended)
	c.clients.Wait()
	require.LessOrEqual(t, len(c.failed), most, "of %d calls: %v", c.n, c.failed[:min(3, len(c.failed))])
}

// serves waits until the first server gets work from the proxy.
func (f *fleet) serves() {
	f.t.Helper()
	f.ready(0)
	require.True(f.t, timing.Poll(timing.Timeout, func() bool {
		res, err := f.http.Get("http://" + proxyAddr + "/api/v4/system/ping")
		if err != nil {
			return false
		}
		defer res.Body.Close()
		var response struct{ Node string }
		return json.NewDecoder(res.Body).Decode(&response) == nil && response.Node == "node1"
	}),

		"the proxy leaves the first server out")
}

// killed kills the first server under load. At most the given number of calls may fail, and every
// socket must reconnect to another server, in the long test within 100 ms.
func killed(t *testing.T, f *fleet, run *timing.Run, most int) {
	t.Helper()
	f.serves()
	n := 60
	if timing.Long() {
		n = 1000
	}
	sockets := f.sockets(n, proxyHost)
	var lost []*socket
	for _, s := range sockets {
		if node, _ := s.at(); node == "node1" {
			lost = append(lost, s)
		}
	}
	require.NotEmpty(t, lost)
	c := f.calls()
	f.kill(0)
	var away []time.Duration
	for _, s := range lost {
		require.True(t, timing.Poll(timing.Timeout, func() bool { _, d := s.at(); return d > 0 }), "a socket did not come back")
		node, d := s.at()
		require.NotEqual(t, "node1", node)
		away = append(away, d)
	}
	c.end(t, most)
	t.Logf("%d of %d sockets lost; %d calls", len(lost), len(sockets), c.n)
	for _, s := range sockets {
		s.Close()
	}
	if timing.Long() {
		run.Within("sockets away", away, 0.99, 100*time.Millisecond)
	}
	f.start(0)
}

// unreachable freezes the first server or cuts it off under calls: at most so many fail, and soon
// none waits, in the long test within bound.
func unreachable(t *testing.T, f *fleet, what string, most int, bound time.Duration, from, to func()) {
	t.Helper()
	f.serves()
	begun := time.Now()
	from()
	c := f.calls()
	out := timing.Poll(timing.Timeout, c.flow)
	to()
	c.end(t, most)
	noticed := max(c.waited.Sub(begun), 0)
	t.Logf("%s: %d calls, %d failed; none waits after %v", what, c.n, len(c.failed), noticed)
	require.True(t, out, "%s: calls still wait for it", what)
	if timing.Long() {
		require.LessOrEqual(t, noticed, bound)
	}
}

func (f *fleet) freeze()  { _ = f.servers[0].Process.Signal(syscall.SIGSTOP) }
func (f *fleet) thaw()    { _ = f.servers[0].Process.Signal(syscall.SIGCONT) }
func (f *fleet) cutOff()  { f.Cut(0) }
func (f *fleet) cutBack() { f.Plug(0) }

// Behind haproxy a frozen or cut server is out of rotation after 2 s.
func TestHaproxy(t *testing.T) {
	f := startFleet(t)
	commands := haproxy(f, proxyHost)
	// When haproxy marks a server as down, it aborts the requests that are connecting to it, at
	// most one per client. Unless the host is cut off, connecting takes that long only on a busy
	// machine.
	const clients = len(calls{}.quick)
	connecting := clients
	if timing.Long() {
		connecting = 0
	}
	timing.Best(t, func(run *timing.Run) { killed(t, f, run, connecting) })
	unreachable(t, f, "frozen", connecting, 2*time.Second, f.freeze, f.thaw)
	unreachable(t, f, "cut", clients, 2*time.Second, f.cutOff, f.cutBack)
	drained(t, f, commands)
}

// drained drains the first server. haproxy must give it the state NOLB and not DOWN, which would
// abort its requests. The long test also checks its sockets; a busy machine can fail a probe.
func drained(t *testing.T, f *fleet, commands string) {
	t.Helper()
	f.serves()
	sockets := f.sockets(30, proxyHost)
	timing.Eventually(t, func() bool {
		return f.Command(0, chat, "drain", "-config", filepath.Join(f.dir, "node1.json"), "-grace", "0s").Run() == nil
	})

	timing.Eventually(t, func() bool {
		conn, err := net.Dial("unix", commands)
		if err != nil {
			return false
		}
		defer conn.Close()
		fmt.Fprintln(conn, "show stat")
		rows, _ := io.ReadAll(conn)
		return regexp.MustCompile(`(?m)^chat,node1,.*,NOLB,`).Match(rows)
	})

	if timing.Long() {
		for _, s := range f.sockets(30, proxyHost) {
			node, _ := s.at()
			require.NotEqual(t, "node1", node)
		}
		for _, s := range sockets {
			_, away := s.at()
			require.Zero(t, away)
		}
	}
}

// Behind nginx a server that is cut off is out of rotation after the second in which it may be
// connected to; one that is frozen after the ten in which a call may be answered: that is what
// passive checks can do.
func TestNginx(t *testing.T) {
	f := startFleet(t)
	kill := nginx(f, proxyHost)
	timing.Best(t, func(run *timing.Run) { killed(t, f, run, 0) })
	unreachable(t, f, "cut", 0, 2*time.Second, f.cutOff, f.cutBack)
	if timing.Long() { // it takes that long
		unreachable(t, f, "frozen", 0, 11*time.Second, f.freeze, f.thaw)
	}
	haproxy(f, otherProxy)
	twoProxies(t, f, kill)
}

// twoProxies kills the first of two proxies: clients that have the addresses of both are back
// through the other one, in Go and in JavaScript.
func twoProxies(t *testing.T, f *fleet, kill func()) {
	t.Helper()
	const n = 20 // each begins with one of the proxies: some are on the first
	path, err := exec.LookPath("node")
	lab.Need(t, "Node.js", err)
	pages := f.Command(clientHost, path, append([]string{"testdata/clients.mjs", strconv.Itoa(n), f.signUp()},
		proxyURLs(proxyHost, otherProxy)...)...)
	out, err := pages.StdoutPipe()
	require.NoError(t, err)
	var faults bytes.Buffer
	pages.Stderr = &faults
	require.NoError(t, pages.Start())
	var connected, greeted atomic.Int64
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var c, g int64
			if _, err := fmt.Sscan(lines.Text(), &c, &g); err == nil {
				greeted.Store(g)
				connected.Store(c)
			}
		}
	})
	defer func() {
		_ = pages.Process.Kill()
		reading.Wait()
		_ = pages.Wait()
	}()
	sockets := f.sockets(n, proxyHost, otherProxy)
	require.True(t, timing.Poll(timing.Timeout, func() bool { return connected.Load() == n }), "%d pages of %d are connected: %s", connected.Load(), n, &faults)
	kill()
	back := func() (lost int, all bool) {
		all = true
		for _, s := range sockets {
			s.mu.Lock()
			all = all && s.lost.IsZero()
			if s.away > 0 {
				lost++
			}
			s.mu.Unlock()
		}
		return lost, all
	}
	require.True(t, timing.Poll(timing.Timeout, func() bool { lost, all := back(); return lost > 0 && all }), "a client did not come back")
	require.True(t, timing.Poll(timing.Timeout, func() bool { return connected.Load() == n && greeted.Load() > n }), "a page did not come back: %s", &faults)
}
