package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/internal/nearest"
)

// target holds the flags that select the server whose console a command calls.
type target struct {
	url, token, config string
	timeout            time.Duration
}

func newTarget(flags *flag.FlagSet) *target {
	t := &target{}
	flags.StringVar(&t.url, "url", "", "`URL` of any server of the cluster (default: from -config and NINES_… variables, or http://localhost:8065)")
	flags.StringVar(&t.token, "token", "", "its ServiceSettings.AdminToken (default: from -config and NINES_… variables); reading the status locally needs none")
	flags.StringVar(&t.config, "config", "", "configuration `FILE` of the server on this machine, for its address and token")
	flags.DurationVar(&t.timeout, "timeout", 30*time.Second, "how long to wait for a response")
	return t
}

// unreachable is the error of a call that no chat server responded to.
type unreachable struct{ error }

// call runs fn with a client of the target's console, and explains its error in terms of the flags.
func call[T any](ctx context.Context, t *target, fn func(*console.Client, context.Context) (T, error)) (result T, err error) {
	url, token, err := settings.Source{Path: t.config, Env: os.Environ()}.Address()
	if err != nil {
		return result, err
	}
	if url = cmp.Or(t.url, url); !strings.Contains(url, "://") {
		url = "http://" + url
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	result, err = fn(&console.Client{URL: strings.TrimSuffix(url, "/") + "/admin/ha/", Token: cmp.Or(t.token, token)}, ctx)
	switch response, responded := errors.AsType[*console.ResponseError](err); {
	case err == nil:
	case responded && response.StatusCode == http.StatusUnauthorized:
		err = fmt.Errorf("%w (use -config or -token)", err)
	case responded && (response.StatusCode == http.StatusForbidden || response.Method == http.MethodPost):
	default:
		err = unreachable{fmt.Errorf("the console of %s cannot be read (%w): give the URL of a running server with -url",
			dbrouter.Redact(url), err)}
	}
	return result, err
}

func (t *target) status(ctx context.Context) (console.Status, error) {
	return call(ctx, t, (*console.Client).Status)
}

// request calls a route, with a body unless that is nil. It decodes the response into v and also
// returns its text.
func (t *target) request(ctx context.Context, route string, body, v any) ([]byte, error) {
	return call(ctx, t, func(c *console.Client, ctx context.Context) ([]byte, error) {
		text, err := c.Do(ctx, route, body)
		if err != nil {
			return nil, err
		}
		return text, json.Unmarshal(text, v)
	})
}

// failed prints an error and returns its exit status.
func failed(err error) int {
	complain(err)
	if _, ok := err.(unreachable); ok {
		return exitUnreachable
	}
	return exitFailed
}

// act runs an action and prints its results. action.Node may be a name or an ID.
func (t *target) act(ctx context.Context, out io.Writer, action console.ActionRequest) int {
	doc, err := t.status(ctx)
	if err != nil {
		return failed(err)
	}
	if node := action.Node; node != "" {
		action.Node = ""
		for _, n := range doc.Nodes {
			if n.ID == node || n.Name == node && (action.Node == "" || n.State == "alive") {
				action.Node = n.ID
			}
		}
		if action.Node == "" {
			return failed(fmt.Errorf("there is no server %q: %s", node, nearest.Remedy(node, slices.Sorted(maps.Values(nodeNames(doc))))))
		}
	}
	results, err := call(ctx, t, func(c *console.Client, ctx context.Context) (map[string]string, error) {
		return c.Act(ctx, action)
	})
	if err != nil {
		return failed(err)
	}
	return printResults(out, doc, results)
}

// nodeNames returns the names of the servers by ID.
func nodeNames(doc console.Status) map[string]string {
	names := map[string]string{}
	for _, n := range doc.Nodes {
		names[n.ID] = cmp.Or(n.Name, n.ID)
	}
	return names
}

// printResults prints each server's result of an action and returns the exit status.
func printResults(out io.Writer, doc console.Status, results map[string]string) int {
	code, names := exitDone, nodeNames(doc)
	byName := func(a, b string) int { return strings.Compare(names[a]+a, names[b]+b) }
	for _, id := range slices.SortedFunc(maps.Keys(results), byName) {
		if results[id] != "" {
			code = exitFailed
		}
		fmt.Fprintf(out, "%s: %s\n", cmp.Or(names[id], id), cmp.Or(results[id], "done"))
	}
	return code
}
