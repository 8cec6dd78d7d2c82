package demo

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/minio/minio-go/v7"
)

// RunNode is the child process: the test binary re-executes itself as the command does.
var RunNode = runNode

// Cluster is a door to the demo's cluster.
type Cluster struct{ c *demoCluster }

// Launch starts n nodes behind a proxy and waits until they are settled.
func Launch(ctx context.Context, n int) (*Cluster, error) { return LaunchOn(ctx, n, "sqlite") }

// LaunchOn does so on a kind of database.
func LaunchOn(ctx context.Context, n int, db string) (*Cluster, error) {
	return LaunchWithLinks(ctx, n, db, "")
}

// LaunchWithLinks also takes the value of -links.
func LaunchWithLinks(ctx context.Context, n int, db, links string) (*Cluster, error) {
	c, err := launch(ctx, options{nodes: n, addr: host + ":0", db: db, files: "local", links: links})
	if err != nil {
		return nil, err
	}
	if err := c.waitSettled(ctx, 3*time.Minute); err != nil {
		_ = c.close()
		return nil, err
	}
	return &Cluster{c}, nil
}

func (c *Cluster) URL() string { return c.c.url }

// NodeURLs are those of the nodes themselves, past the proxy.
func (c *Cluster) NodeURLs() (urls []string) {
	for _, p := range c.c.nodes {
		urls = append(urls, "http://"+p.addr)
	}
	return urls
}

func (c *Cluster) Dir() string  { return c.c.dir }
func (c *Cluster) Close() error { return c.c.close() }

// Key carries out one line of the keyboard.
func (c *Cluster) Key(ctx context.Context, line string) error {
	_, err := c.c.key(ctx, line)
	return err
}

// Kill kills the node of that name.
func (c *Cluster) Kill(name string) error {
	for _, p := range c.c.nodes {
		if p.name == name {
			return p.kill()
		}
	}
	return fmt.Errorf("there is no node %q", name)
}

// Settled says why the cluster is not settled, or nothing.
func (c *Cluster) Settled(ctx context.Context) string { return c.c.unsettled(ctx) }

// States returns the state of each node.
func (c *Cluster) States() (states []string) {
	for _, p := range c.c.nodes {
		s, _ := p.current()
		states = append(states, s)
	}
	return states
}

// State returns the state of node i, counted from 1, and the ID of its process where it responds.
func (c *Cluster) State(i int) (state, id string) {
	p := c.c.nodes[i-1]
	state, _ = p.current()
	if state == "running" || state == "cut" {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if v, err := p.queryState(ctx); err == nil {
			id = v.ID
		}
	}
	return state, id
}

// Keep leaves the folder when the cluster is closed.
func (c *Cluster) Keep() { c.c.temp = false }

// Deaths says why processes ended that nobody had asked to end.
func (c *Cluster) Deaths() (reasons []string) {
	for _, p := range c.c.nodes {
		p.mu.Lock()
		reasons = append(reasons, p.deaths...)
		p.mu.Unlock()
	}
	return reasons
}

// ConsoleURL is the link that the demo prints.
func (c *Cluster) ConsoleURL() string { return c.c.consoleURL() }

// Token is the AdminToken of the nodes.
func (c *Cluster) Token() string { return c.c.token }

// LaunchStorage starts the database and the object store in dir, without nodes.
func LaunchStorage(ctx context.Context, dir, db, files string) (*Cluster, error) {
	c, err := launch(ctx, options{addr: host + ":0", dir: dir, db: db, files: files})
	return &Cluster{c}, err
}

// Storage names the servers, as the demo prints them.
func (c *Cluster) Storage() string { return c.c.storage() }

// DSN is the data source of database i, counted from 1.
func (c *Cluster) DSN(i int) string { return c.c.db.servers[i-1].dsn }

// AdminExec runs a statement on database i, counted from 1, as the administrator.
func (c *Cluster) AdminExec(ctx context.Context, i int, statement string) error {
	return c.c.db.servers[i-1].admin.Exec(ctx, statement)
}

// S3 returns a client of the object store.
func (c *Cluster) S3() (*minio.Client, error) { return c.c.s3.client() }

// Auto runs the script: whole, or with one fault of each sort.
func Auto(ctx context.Context, whole bool, args ...string) error {
	wants, long, rate := allFaults, 30*time.Second, 100
	if !whole {
		wants, long, rate = faults{partitionLeaders: 1, leaders: 1, databases: databaseFaults[2:]}, time.Second, 40
	}
	o := options{nodes: 3, addr: host + ":0", db: "sqlite", files: "local"}
	for _, a := range args {
		switch a {
		case "postgres", "mysql":
			o.db = a
		case "s3":
			o.files = a
		}
	}
	return scripted(ctx, o, loadOptions{duration: long, rate: rate, rooms: 3, sockets: 9}, wants)
}

// NewProxyOn is NewProxy with a network of its own.
func NewProxyOn(addrs []string, dial func(ctx context.Context, network, addr string) (net.Conn, error)) *Proxy {
	return newProxy(addrs, slog.New(slog.DiscardHandler), dial)
}
