package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// process is one node of the demo. It outlives the restarts of its child process.
type process struct {
	name   string
	config string // path of its configuration
	addr   string // host:port of its HTTP listener
	log    string // path of its log
	token  string // its AdminToken

	mu          sync.Mutex
	cmd         *exec.Cmd
	stdin       io.WriteCloser
	ended       chan struct{} // closed when the current child has exited
	state       string        // starting, running, paused, cut, killed, stopping or ended
	partitioned bool          // cut off from the other nodes, even if paused
	reason      string        // why the child exited by itself
	deaths      []string      // the reasons of all unrequested exits
}

// start starts the child and waits until it listens.
func (p *process) start(ctx context.Context) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	logFile, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer logFile.Close()

	cmd := exec.Command(exe, "demo", "-node", p.config)
	cmd.Stderr = logFile
	cmd.SysProcAttr = detached(nil)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}

	p.mu.Lock()
	if p.cmd != nil && p.state != "ended" && p.state != "killed" {
		p.mu.Unlock()
		return fmt.Errorf("%s is running already", p.name)
	}
	if err := cmd.Start(); err != nil {
		p.mu.Unlock()
		return err
	}

	ended := make(chan struct{})
	p.cmd = cmd
	p.stdin = stdin
	p.ended = ended
	p.state = "starting"
	p.partitioned = false
	p.reason = ""
	p.mu.Unlock()

	listening := make(chan struct{})
	go func() {
		lines := bufio.NewScanner(stdout)
		for lines.Scan() {
			if lines.Text() == readyLine {
				close(listening)
				break
			}
		}
		_, _ = io.Copy(io.Discard, stdout)
		err := cmd.Wait()

		p.mu.Lock()
		defer p.mu.Unlock()
		if p.cmd == cmd {
			if p.state != "killed" {
				if p.state != "stopping" {
					p.deaths = append(p.deaths, p.name+": "+lastLines(p.log, 1, err))
				}
				p.state = "ended"
				p.reason = lastLines(p.log, 1, err)
			}
			close(ended)
		}
	}()

	select {
	case <-listening:
		p.setState("running")
		return nil
	case <-ended:
		return fmt.Errorf("%s did not start: %s", p.name, p.reasonText())
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *process) reasonText() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reason
}

func (p *process) setState(s string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state != "ended" && p.state != "killed" {
		p.state = s
	}
}

func (p *process) current() (state string, pid int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil || p.cmd.Process == nil {
		return "ended", 0
	}
	return p.state, p.cmd.Process.Pid
}

// kill ends the node at once, as a crash does.
func (p *process) kill() error {
	if err := p.signal((*os.Process).Kill, "killed"); err != nil {
		return err
	}
	p.mu.Lock()
	ended := p.ended
	p.mu.Unlock()
	<-ended
	return nil
}

// pause suspends the node, or resumes it if it is suspended.
func (p *process) pause() error {
	p.mu.Lock()
	on := p.state == "paused"
	before := "running"
	stopping := p.state == "stopping"
	if p.partitioned {
		before = "cut"
	}
	p.mu.Unlock()

	if stopping {
		return fmt.Errorf("%s is stopping", p.name)
	}
	if on {
		return p.signal(resume, before)
	}
	return p.signal(suspend, "paused")
}

// signal calls send with p.mu held, and records the state that results.
func (p *process) signal(send func(*os.Process) error, state string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil || p.state == "ended" || p.state == "killed" {
		return fmt.Errorf("%s is not running", p.name)
	}
	if err := send(p.cmd.Process); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	p.state = state
	return nil
}

// cut toggles a partition between this node and the others. The database, the files and the proxy
// stay reachable.
func (p *process) cut() error {
	line := "cut"
	state := "cut"
	s, _ := p.current()
	switch s {
	case "cut":
		line = "heal"
		state = "running"
	case "running":
	default:
		return fmt.Errorf("%s is %s", p.name, s)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if _, err := fmt.Fprintln(p.stdin, line); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	p.state = state
	p.partitioned = state == "cut"
	return nil
}

// stop shuts the node down gracefully.
func (p *process) stop(ctx context.Context) error {
	if s, _ := p.current(); s == "paused" {
		if err := p.pause(); err != nil {
			return err
		}
	}

	terminate := func(*os.Process) error { // Windows has no SIGTERM
		_, err := fmt.Fprintln(p.stdin, "stop")
		return err
	}
	if err := p.signal(terminate, "stopping"); err != nil {
		return err
	}

	p.mu.Lock()
	ended := p.ended
	p.mu.Unlock()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("%s did not stop in time: killed", p.name), p.kill())
	}
}

// lastLines returns the last n lines of a log, or err if it has none.
func lastLines(path string, n int, err error) string {
	b, readErr := os.ReadFile(path)
	text := strings.TrimSpace(string(b))
	if readErr != nil || text == "" {
		return fmt.Sprint(err)
	}
	lines := strings.Split(text, "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// state is a node's response at /demo/state.
type state struct {
	ID      string            `json:"id"`
	Name    string            `json:"name"`
	Leader  string            `json:"leader"`
	Term    uint64            `json:"term"`
	Leading bool              `json:"leading"`
	Alive   []string          `json:"alive"`
	Settled bool              `json:"settled"`
	Unready string            `json:"unready"` // why it is not ready
	Home    map[string]string `json:"home"`    // topic → node ID
}

var stateClient = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// queryState queries the node's state, including the partition leaders of the given topics.
func (p *process) queryState(ctx context.Context, topics ...string) (state, error) {
	q := url.Values{"topic": topics}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.addr+"/demo/state?"+q.Encode(), nil)
	if err != nil {
		return state{}, err
	}
	req.Header.Set("Authorization", "Bearer "+p.token)

	res, err := stateClient.Do(req)
	if err != nil {
		return state{}, err
	}
	defer res.Body.Close()

	var s state
	if res.StatusCode != http.StatusOK {
		return s, fmt.Errorf("%s: /demo/state answered %s", p.name, res.Status)
	}
	return s, json.NewDecoder(io.LimitReader(res.Body, 1<<20)).Decode(&s)
}

// reservedPorts holds the ports that freePort has returned. Their owners may not be listening yet.
var reservedPorts sync.Map

// freePort returns want if it is free for both TCP and UDP. Otherwise it returns another free port,
// below the system's range for outgoing connections.
func freePort(host string, want int) (int, error) {
	for range 100 {
		port := want
		want = 12000 + rand.IntN(3000) // browsers refuse some ports up to 10080
		if _, taken := reservedPorts.Load(port); taken {
			continue
		}

		addr := net.JoinHostPort(host, strconv.Itoa(port))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		l.Close()
		u, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		u.Close()

		if _, taken := reservedPorts.LoadOrStore(port, true); !taken {
			return port, nil
		}
	}
	return 0, fmt.Errorf("no free port on %s: close some programs and try again", host)
}

func nodeDir(dir string, i int) (config, log string) {
	return filepath.Join(dir, fmt.Sprintf("node%d.json", i)), filepath.Join(dir, fmt.Sprintf("node%d.log", i))
}
