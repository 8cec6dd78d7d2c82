package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/cluster/forward"
	"github.com/nines-go/nines/cluster/ratelimit"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/testrig/faultnet"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// A callRig has nodes of ha.Connect that reach their database through a distant proxy.
type callRig struct {
	*labTB
	callOptions
	ctx         context.Context
	driver, dsn string
	proxy       *faultnet.Proxy
	link        distantLink
	statements  statementCount
	bare        *sql.DB // for the floors
	nodes       []*callNode
	caches      int           // of each new node
	reports     chan struct{} // from the workers of errands that report
	names       int

	mu   sync.Mutex
	sent []sentStatement
}

type sentStatement struct {
	at    time.Time
	query string
}

// serverPort finds the port in each form of data source that package lab returns.
var serverPort = regexp.MustCompile(`(127\.0\.0\.1(?::| port=))(\d+)`)

// newCallRig returns a rig without nodes, which works until t ends.
func newCallRig(t *labTB, opts callOptions, driver, dsn string) *callRig {
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	t.Cleanup(cancel)
	r := &callRig{labTB: t, callOptions: opts, ctx: ctx, driver: driver, caches: 1, reports: make(chan struct{})}
	r.statements.observe = r.record

	r.proxy = faultnet.NewProxy(wireListener{
		Listener: got(net.Listen("tcp", "127.0.0.1:0")),
		mysql:    driver == "mysql",
		link:     &r.link,
		count:    &r.statements,
	}, "127.0.0.1:"+serverPort.FindStringSubmatch(dsn)[2])
	t.Cleanup(r.proxy.Close)
	r.dsn = r.throughProxy(dsn)

	r.bare = got(sql.Open(driver, r.dsn))
	t.Cleanup(func() { r.bare.Close() })
	r.createBareTable()

	r.link.setDelay(opts.RoundTrip)
	t.Cleanup(func() { r.nearby(func() { r.resize(0) }) })
	return r
}

func (r *callRig) throughProxy(dsn string) string {
	_, port, _ := strings.Cut(r.proxy.Addr(), ":")
	return serverPort.ReplaceAllString(dsn, "${1}"+port)
}

// createBareTable makes row 0 for content, and a row for each item of a large input.
func (r *callRig) createBareTable() {
	if r.driver == "mysql" {
		got(r.bare.Exec(`CREATE TABLE bare (id int PRIMARY KEY, n int, content longblob)`))
	} else {
		got(r.bare.Exec(`CREATE TABLE bare (id int PRIMARY KEY, n int, content bytea)`))
		got(r.bare.Exec(`ALTER TABLE bare ALTER content SET STORAGE EXTERNAL`)) // no compression
	}

	insert := []byte(`INSERT INTO bare (id, n) VALUES (0, 0)`)
	for id := range max(r.Few, r.Many) {
		insert = fmt.Appendf(insert, ", (%d, 0)", id+1)
	}
	got(r.bare.Exec(string(insert)))
}

// nearby calls fn without the imitated round trip, to prepare a measurement.
func (r *callRig) nearby(fn func()) {
	r.link.setDelay(0)
	defer r.link.setDelay(r.RoundTrip)
	fn()
}

// newName returns a name that has not been used.
func (r *callRig) newName() string {
	r.names++
	return fmt.Sprint("name", r.names)
}

func (r *callRig) record(query string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent = append(r.sent, sentStatement{time.Now(), query[:min(len(query), 1000)]})
}

// during returns the time that fn has taken, and the statements that were sent meanwhile.
func (r *callRig) during(fn func()) span {
	r.mu.Lock()
	r.sent = nil
	r.mu.Unlock()

	s := span{began: time.Now()}
	fn()
	s.took = time.Since(s.began)

	r.mu.Lock()
	defer r.mu.Unlock()
	s.sent = r.sent
	return s
}

type span struct {
	began time.Time
	took  time.Duration
	sent  []sentStatement
}

// count returns the number of statements that name the table, or of all if table is "".
func (s span) count(table string) (n float64) {
	for _, statement := range s.sent {
		if strings.Contains(statement.query, table) {
			n++
		}
	}
	return n
}

// beyond is like count, but leaves out what idle nodes send in the same time.
func (s span) beyond(idle span, table string) float64 {
	return max(0, s.count(table)-idle.count(table)*s.took.Seconds()/idle.took.Seconds())
}

// A callNode has every part, with its defaults.
type callNode struct {
	*ha.App
	hub       *wsfanout.Hub
	outbox    *outbox.Outbox
	jobs      *jobs.Runner
	limiter   *ratelimit.Limiter
	files     *filestore.Store
	cache     *cache.Cache[string]
	forwarder *forward.Forwarder
	console   http.Handler
	stop      func()
}

// An errand is a job. Its worker sleeps first.
type errand struct {
	Sleep  time.Duration `json:",omitempty"`
	Result string        `json:",omitempty"` // "report", "output", "fail" or none
	Text   string        `json:",omitempty"`
}

func (errand) Kind() string { return "errand" }

func (r *callRig) work(ctx context.Context, job *jobs.Job[errand]) error {
	time.Sleep(job.Args.Sleep)
	switch job.Args.Result {
	case "report":
		select {
		case r.reports <- struct{}{}:
		case <-ctx.Done():
		}
	case "output":
		return job.SetOutput(job.ID)
	case "fail":
		return errors.New("on purpose")
	}
	return nil
}

// sendBytes reads a request, and responds with as many bytes as its query says.
func sendBytes(w http.ResponseWriter, req *http.Request) {
	_, _ = io.Copy(io.Discard, req.Body)
	n, _ := strconv.Atoi(req.URL.RawQuery)
	_, _ = w.Write(make([]byte, n))
}

func noWork(context.Context) error { return nil }

// startNode does what a program does from its start, and returns when the node is ready.
func (r *callRig) startNode() {
	app := got(ha.Connect(r.ctx, r.driver, r.dsn, "bench", &ha.Options{Logger: slog.New(slog.DiscardHandler)}))
	n := &callNode{
		App:       app,
		hub:       got(app.Hub(nil)),
		outbox:    got(app.Outbox(r.ctx, nil)),
		jobs:      got(app.Jobs(nil)),
		limiter:   got(app.Limiter(r.ctx, nil)),
		files:     got(app.Files(r.ctx, nil)),
		forwarder: got(app.Forwarder("site", http.HandlerFunc(sendBytes))),
		console:   app.Console(console.Config{Authorize: func(*http.Request) error { return nil }}),
	}
	for i := range r.caches {
		n.cache = got(ha.Cache(app, cache.Config[string]{
			Name: fmt.Sprint("cache", i),
			Load: func(_ context.Context, key string) (string, error) { return key, nil },
		}))
	}
	health := app.Health()
	got(app.Elector(nil))
	got(0, jobs.AddWorker(n.jobs, r.work, &jobs.WorkerOptions{MaxAttempts: 1}))
	got(0, app.Every("report", 24*time.Hour, noWork))
	got(0, app.Migrate(r.ctx, noWork))

	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(r.ctx)
	server := &http.Server{Addr: "127.0.0.1:0", Handler: http.NotFoundHandler()}
	running.Go(func() { _ = app.Run(ctx, nines.Config{Server: server, DrainDelay: -1}) })
	n.stop = func() {
		cancel()
		running.Wait()
		app.Close()
	}
	r.nodes = append(r.nodes, n)

	// A probe sends statements, so the first one waits until the node has joined.
	got(0, await("a ready node", 2*time.Millisecond, func() (bool, error) {
		return app.Node().Alive() != nil && statusOf(health, "/readyz") == http.StatusOK, nil
	}))
}

func statusOf(h http.Handler, path string) int {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	return w.Code
}

// resize starts or stops nodes until there are n.
func (r *callRig) resize(n int) {
	for len(r.nodes) < n {
		r.startNode()
	}
	for last := len(r.nodes) - 1; last >= n; last-- {
		r.nodes[last].stop()
		r.nodes = r.nodes[:last]
	}
}

// settle waits until the hubs have divided their topics.
func (r *callRig) settle() {
	for _, n := range r.nodes {
		got(0, await("a settled hub", 100*time.Millisecond, func() (bool, error) { return n.hub.Stats().Settled, nil }))
	}
}
