package demo

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

const host = "127.0.0.1"

// stopTimeout bounds a node's graceful shutdown. It exceeds the node's own shutdown timeout.
const stopTimeout = 45 * time.Second

// options are the flags of the command.
type options struct {
	nodes int
	addr  string // the proxy's address
	dir   string // empty for a temporary directory, which is removed at the end
	db    string // sqlite, postgres or mysql
	files string // local or s3
	links string // ClusterSettings.Links
}

// demoCluster is everything that the demo runs: the nodes, their proxy, the database and the file
// store.
type demoCluster struct {
	dir    string
	temp   bool
	url    string // the proxy's URL
	token  string // the AdminToken of all nodes, new in each run
	links  string
	nodes  []*process
	db     *databases // nil for SQLite
	s3     *objects   // nil for a directory
	proxy  *Proxy
	server *http.Server
	stop   context.CancelFunc
	wg     sync.WaitGroup
}

// launch starts the proxy and all nodes, and returns when every node listens.
func launch(ctx context.Context, o options) (_ *demoCluster, err error) {
	c := &demoCluster{dir: o.dir, links: o.links, token: rand.Text()}
	if c.dir == "" {
		if c.dir, err = os.MkdirTemp("", "nines-demo-"); err != nil {
			return nil, err
		}
		c.temp = true
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.close())
		}
	}()

	if c.dir, err = filepath.Abs(c.dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Join(c.dir, "files"), 0o700); err != nil {
		return nil, fmt.Errorf("-dir %q cannot be made: %w: give a directory that this user may write", o.dir, err)
	}
	if err := c.startStorage(ctx, o); err != nil {
		return nil, err
	}

	l, err := listen(o.addr)
	if err != nil {
		return nil, err
	}
	c.url = "http://localhost:" + strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	if err := c.configure(o.nodes); err != nil {
		l.Close()
		return nil, err
	}
	c.serve(l)

	errs := make([]error, len(c.nodes))
	var wg sync.WaitGroup
	for i, p := range c.nodes {
		wg.Go(func() { errs[i] = p.start(ctx) })
	}
	wg.Wait()
	return c, errors.Join(errs...)
}

// startStorage finds the servers that o asks for, and starts them if none is missing.
func (c *demoCluster) startStorage(ctx context.Context, o options) error {
	var dbErr, s3Err error
	switch o.db {
	case "postgres":
		c.db, dbErr = newPostgres(c.dir)
	case "mysql":
		c.db, dbErr = newMySQL(c.dir)
	}
	if o.files == "s3" {
		c.s3, s3Err = newObjects(c.dir)
	}

	err := errors.Join(dbErr, s3Err)
	if err == nil && c.db != nil {
		err = c.db.start(ctx)
	}
	if err == nil && c.s3 != nil {
		err = c.s3.start(ctx)
	}
	return err
}

// consoleURL is a link to the console that signs in.
func (c *demoCluster) consoleURL() string { return console.SignInURL(c.url+"/admin/ha/", c.token) }

// listen listens on addr, or on a free port of the same host if addr is in use.
func listen(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err == nil {
		return l, nil
	}

	h, _, splitErr := net.SplitHostPort(addr)
	if splitErr != nil {
		return nil, fmt.Errorf("-addr %q is not host:port: give one like 127.0.0.1:8080", addr)
	}
	if l, freeErr := net.Listen("tcp", net.JoinHostPort(h, "0")); freeErr == nil {
		return l, nil
	}
	return nil, fmt.Errorf("-addr %q: %w", addr, err)
}

// configure writes a configuration file for each node, as an operator would.
func (c *demoCluster) configure(n int) error {
	key, err := c.clusterKey()
	if err != nil {
		return err
	}

	database := map[string]any{"DriverName": "sqlite", "DataSource": "file:" + filepath.Join(c.dir, "chat.db")}
	if c.db != nil {
		database = c.db.settings()
	}
	files := map[string]any{"DriverName": "local", "Directory": filepath.Join(c.dir, "files")}
	if c.s3 != nil {
		files = c.s3.settings()
	}

	var ports [][2]int
	for i := range n {
		var pair [2]int
		for j, want := range []int{8065 + i, 8074 + i} {
			port, err := freePort(host, want)
			if err != nil {
				return err
			}
			pair[j] = port
		}
		ports = append(ports, pair)
	}

	for i, pair := range ports {
		name := fmt.Sprintf("node%d", i+1)
		config, log := nodeDir(c.dir, i+1)
		addr := net.JoinHostPort(host, strconv.Itoa(pair[0]))
		text, err := json.MarshalIndent(map[string]any{
			"ServiceSettings": map[string]any{"ListenAddress": addr, "SiteURL": c.url, "AdminToken": c.token, "TrustedProxies": []string{"127.0.0.1", "::1"}},
			"ClusterSettings": map[string]any{
				"Enable": true, "ClusterName": "demo", "NodeName": name,
				"BindAddress": host, "AdvertiseAddress": host, "GossipPort": pair[1],
				"EncryptionKeys": []string{key}, "Links": c.links,
			},
			"SqlSettings":  database,
			"FileSettings": files,
		}, "", "  ")
		if err != nil {
			return err
		}

		if err := os.WriteFile(config, text, 0o600); err != nil {
			return err
		}
		c.nodes = append(c.nodes, &process{name: name, config: config, log: log, addr: addr, token: c.token})
	}
	return nil
}

// clusterKey returns the cluster's key. The key is kept in the directory, so that a second run
// there continues the same cluster.
func (c *demoCluster) clusterKey() (string, error) {
	key := make([]byte, 32)
	if _, err := rand.Read(key); err != nil {
		return "", err
	}
	return keptSecret(filepath.Join(c.dir, "cluster.key"), base64.StdEncoding.EncodeToString(key))
}

// keptSecret returns the secret in a file. If there is none, it stores and returns fresh.
func keptSecret(path, fresh string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return fresh, os.WriteFile(path, []byte(fresh+"\n"), 0o600)
	}
	return strings.TrimSpace(string(text)), err
}

// serve runs the proxy on l.
func (c *demoCluster) serve(l net.Listener) {
	var addrs []string
	for _, p := range c.nodes {
		addrs = append(addrs, p.addr)
	}

	quiet := slog.New(slog.DiscardHandler)
	c.proxy = NewProxy(addrs, quiet)
	c.server = &http.Server{Handler: c.proxy, ReadHeaderTimeout: 5 * time.Second, ErrorLog: slog.NewLogLogger(quiet.Handler(), slog.LevelDebug)}

	ctx, cancel := context.WithCancel(context.Background())
	c.stop = cancel
	c.wg.Go(func() { c.proxy.Run(ctx) })
	c.wg.Go(func() { _ = c.server.Serve(l) })
}

// close stops all processes, and removes the directory if it is temporary.
func (c *demoCluster) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()

	var wg sync.WaitGroup
	for _, p := range c.nodes {
		if s, _ := p.current(); s != "ended" && s != "killed" && s != "" {
			wg.Go(func() { _ = p.stop(ctx) })
		}
	}
	wg.Wait()

	if c.stop != nil {
		c.stop()
		_ = c.server.Close()
		c.wg.Wait()
	}

	if c.db != nil {
		c.db.close()
	}
	if c.s3 != nil {
		c.s3.kill()
	}

	if c.temp {
		return os.RemoveAll(c.dir)
	}
	return nil
}

// node returns node i, counted from 1.
func (c *demoCluster) node(i int) (*process, error) {
	if i < 1 || i > len(c.nodes) {
		return nil, fmt.Errorf("there is no node %d: give a number from 1 to %d", i, len(c.nodes))
	}
	return c.nodes[i-1], nil
}

// views queries the state of every running node. It omits nodes that do not respond.
func (c *demoCluster) views(ctx context.Context, topics ...string) map[*process]state {
	var mu sync.Mutex
	views := map[*process]state{}
	var wg sync.WaitGroup
	for _, p := range c.nodes {
		if s, _ := p.current(); !c.serves(s) {
			continue
		}
		wg.Go(func() {
			if s, err := p.queryState(ctx, topics...); err == nil {
				mu.Lock()
				defer mu.Unlock()
				views[p] = s
			}
		})
	}
	wg.Wait()
	return views
}

// serves reports whether a node in the given state belongs to the cluster.
func (c *demoCluster) serves(state string) bool {
	return state == "running" || (state == "cut" && c.links == settings.LinksFallback)
}

// running counts the nodes that should belong to the cluster.
func (c *demoCluster) running() int {
	n := 0
	for _, p := range c.nodes {
		if s, _ := p.current(); c.serves(s) {
			n++
		}
	}
	return n
}

// waitSettled waits until all running nodes are ready and agree on the members and the leader, and
// every topic has two copies.
func (c *demoCluster) waitSettled(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for {
		why := c.unsettled(ctx)
		if why == "" {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("not settled within %s: %s", limit, why)
		case <-tick.C:
		}
	}
}

// unsettled returns the reason why the cluster is not settled, or "".
func (c *demoCluster) unsettled(ctx context.Context) string {
	n := c.running()
	views := c.views(ctx)
	if len(views) < n {
		return fmt.Sprintf("%d of %d nodes answer", len(views), n)
	}

	leader := ""
	for p, v := range views {
		switch {
		case len(v.Alive) != n:
			return fmt.Sprintf("%s sees %d of %d nodes", p.name, len(v.Alive), n)
		case v.Leader == "" || (leader != "" && v.Leader != leader):
			return p.name + " has no leader, or another one than the others"
		case !v.Settled:
			return p.name + " is still taking over or copying topics"
		case v.Unready != "":
			return p.name + " takes no work yet: " + v.Unready
		}
		leader = v.Leader
	}

	for _, v := range views {
		if v.ID == leader {
			return ""
		}
	}
	for _, p := range c.nodes {
		if s, _ := p.current(); s == "cut" {
			return "" // That node still reaches the lease in the database, so it can lead.
		}
	}
	return "the leader is not among the running nodes"
}

// storage describes the database and the file store for display.
func (c *demoCluster) storage() string {
	database := "SQLite"
	files := "a folder"
	if c.db != nil {
		database = c.db.title + " with two replicas"
	}
	if c.s3 != nil {
		files = c.s3.title
	}

	switch c.links {
	case settings.LinksFallback:
		files += ", links that fall back to the database"
	case settings.LinksSQL:
		files += ", links through the database"
	}
	return database + ", files in " + files
}
