package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/internal/nearest"
)

// client asks the console of a running server, which asks the others.
type client struct {
	url, token, config string
	timeout            time.Duration
}

// newClient adds the flags that say which server is asked.
func newClient(flags *flag.FlagSet) *client {
	c := &client{}
	flags.StringVar(&c.url, "url", "", "`URL` of any server of the cluster (http://localhost:8065, or as -config and NINES_… variables say)")
	flags.StringVar(&c.token, "token", "", "its ServiceSettings.AdminToken (as -config and NINES_… variables say); its own machine may read the status without it")
	flags.StringVar(&c.config, "config", "", "configuration `FILE` of the server on this machine, for its address and token")
	flags.DurationVar(&c.timeout, "timeout", 30*time.Second, "how long to wait for the answer")
	return c
}

// unreachable is that no server answered.
type unreachable struct{ error }

// send asks for a path of the console; in is posted when it is not nil: bytes as they are, all else as JSON.
func (c *client) send(ctx context.Context, path string, in any) ([]byte, error) {
	url, token, err := server.Source{Path: c.config, Env: os.Environ()}.Address()
	if err != nil {
		return nil, err
	}
	url, token = cmp.Or(c.url, url), cmp.Or(c.token, token)
	if !strings.Contains(url, "://") { // host:port, as people say it
		url = "http://" + url
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	method, kind, body := http.MethodGet, "", io.Reader(nil)
	switch in := in.(type) {
	case nil:
	case []byte:
		method, kind, body = http.MethodPost, "application/gzip", bytes.NewReader(in)
	default:
		text, err := json.Marshal(in)
		if err != nil {
			return nil, err
		}
		method, kind, body = http.MethodPost, "application/json", bytes.NewReader(text)
	}
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(url, "/")+"/admin/ha/"+path, body)
	if err != nil {
		return nil, unreachable{fmt.Errorf("-url %q is not a URL: give one like http://localhost:8065", dbrouter.Redact(url))}
	}
	if kind != "" {
		req.Header.Set("Content-Type", kind)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	answer := func(err error) error {
		return unreachable{fmt.Errorf("the console of %s cannot be read (%w): give the URL of a running server with -url", dbrouter.Redact(url), err)}
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, answer(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, 1<<30))
	if err != nil {
		return nil, answer(err)
	}
	if res.StatusCode != http.StatusOK {
		var fault struct{ Message string }
		if json.Unmarshal(text, &fault) != nil || fault.Message == "" {
			fault.Message = strings.Join(strings.Fields(string(text[:min(len(text), 300)])), " ")
		}
		if res.StatusCode == http.StatusUnauthorized {
			fault.Message += " (use -config or -token)"
		}
		err := fmt.Errorf("%s: %s", strings.ToLower(res.Status), fault.Message)
		if res.StatusCode == http.StatusUnauthorized || res.StatusCode == http.StatusForbidden || in != nil {
			return nil, err
		}
		return nil, answer(err)
	}
	return text, nil
}

// get decodes what a path of the console says.
func (c *client) get(ctx context.Context, path string, v any) error {
	text, err := c.send(ctx, path, nil)
	if err == nil {
		if err = json.Unmarshal(text, v); err != nil {
			err = unreachable{fmt.Errorf("%s is no server of this kind (%w): give the URL of one with -url", cmp.Or(dbrouter.Redact(c.url), "the server"), err)}
		}
	}
	return err
}

// failed tells an error and is the exit status for it.
func failed(err error) int {
	complain(err)
	if _, ok := err.(unreachable); ok {
		return exitUnreachable
	}
	return exitFailed
}

// act presses a button of the console and tells what came of it on each server. node is a name or an ID; empty: the server that is asked.
func (c *client) act(ctx context.Context, out io.Writer, card, action, arg, node string) int {
	var doc clusterStatus
	if err := c.get(ctx, "status.json", &doc); err != nil {
		return failed(err)
	}
	called := map[string]string{}
	id := ""
	for _, n := range doc.Nodes {
		called[n.ID] = cmp.Or(n.Name, n.ID)
		if node != "" && (n.ID == node || n.Name == node && (id == "" || n.State == "alive")) {
			id = n.ID
		}
	}
	if node != "" && id == "" {
		return failed(fmt.Errorf("there is no server %q: %s", node, nearest.Remedy(node, slices.Sorted(maps.Values(called)))))
	}
	text, err := c.send(ctx, "action", map[string]string{"card": card, "action": action, "arg": arg, "node": id})
	if err != nil {
		return failed(err)
	}
	return c.results(out, text, called)
}

// results tells what came of an action on each server; called are their names, by ID.
func (c *client) results(out io.Writer, text []byte, called map[string]string) int {
	var answer struct{ Results map[string]string }
	if err := json.Unmarshal(text, &answer); err != nil {
		return failed(err)
	}
	code := exitDone
	for _, id := range slices.SortedFunc(maps.Keys(answer.Results), func(a, b string) int { return strings.Compare(called[a]+a, called[b]+b) }) {
		result := answer.Results[id]
		if result != "" {
			code = exitFailed
		}
		fmt.Fprintf(out, "%s: %s\n", cmp.Or(called[id], id), cmp.Or(result, "done"))
	}
	return code
}
