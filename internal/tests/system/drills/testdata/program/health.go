package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// A service is something that only the web nodes use, such as a directory of users.
type service struct{ down atomic.Bool }

func (*service) Role() string { return "service" }
func (*service) Close() error { return nil }

func (s *service) Check(context.Context) error {
	if s.down.Load() {
		return errors.New("the service is down")
	}
	return nil
}

// checkLine matches the first line of a check's result. A message can have further lines.
var checkLine = regexp.MustCompile(`(?m)^(cluster|database.*?|background.*?|values|rate limits|cache.*?|storage|files|` +
	`jobs|sockets|outbox|leader|forward.*?|service): (.*)$`)

// monitor gives a call a deadline that leaves the checks their own timeouts. A check must not
// fail only because its caller has given up.
func (p *program) monitor(op string, fn call) func(context.Context) {
	const timeout = 10 * time.Second
	return func(context.Context) { p.requestWithin(timeout, op, fn) }
}

// addHealth records what a load balancer and an operator would see.
func (p *program) addHealth(context.Context) {
	health := p.app.Health()
	p.mux.HandleFunc("/readyz", func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Authorization", "Bearer "+p.token) // The rig's probes record the reasons too.
		health.ServeHTTP(w, r)
	})
	if p.isWeb() {
		check(p.app.Add(&p.service))
		p.eachSecond(p.monitor("ready", func(ctx context.Context, _ *record) error {
			_, err := p.send(ctx, "GET", "/readyz")
			return err
		}))
	}

	p.eachInterval(p.monitor("health", func(ctx context.Context, r *record) error {
		// The worker has no server, so the handler is called directly.
		request := httptest.NewRequestWithContext(ctx, "GET", "http://127.0.0.1/healthz?verbose", nil)
		request.Header.Set("Authorization", "Bearer "+p.token)
		request.RemoteAddr = "127.0.0.1:1" // Release 0.1.7 shows the messages to this address.
		response := httptest.NewRecorder()
		health.ServeHTTP(response, request)
		for _, line := range checkLine.FindAllStringSubmatch(response.Body.String(), -1) {
			result := record{Op: "check", Start: r.Start, Name: line[1]}
			if line[2] != "ok" {
				result.Err = line[2]
			}
			p.write(result)
		}
		_ = p.record("check", func(r *record) error {
			r.Name = "mutex"
			return p.ownMutex.Check(ctx)
		})
		return nil
	}))
}

// Without idle connections, the client never repeats a request by itself.
var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// send sends a request to this node's own server.
func (p *program) send(ctx context.Context, method, path string) (string, error) {
	request := must(http.NewRequestWithContext(ctx, method, "http://"+p.Addr+path, nil))
	request.Header.Set("Authorization", "Bearer "+p.token)
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", statusError{response.StatusCode, strings.TrimSpace(string(body))}
	}
	return string(body), err
}

type statusError struct {
	status int
	body   string
}

func (e statusError) Error() string {
	return fmt.Sprintf("%d %s: %s", e.status, http.StatusText(e.status), e.body)
}

func hasStatus(err error, statuses ...int) bool {
	e, ok := errors.AsType[statusError](err)
	return ok && slices.Contains(statuses, e.status)
}
