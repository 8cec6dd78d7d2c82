package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"time"

	"github.com/nines-go/nines/election"
)

// Elector.Proxy: the latency that forwarding adds to a request, beside httputil.ReverseProxy. The
// client, the standby and the leader are three processes. The cluster's links are encrypted, and the
// connections of ReverseProxy are not. The three paths take turns, so they meet the same noise.

// proxyAddrs is what a node of this file reports, and the argument of the standby.
type proxyAddrs struct {
	Node  string // the cluster's address
	Plain string // the URL of the bare handler on the leader, or of ReverseProxy on the standby
	Proxy string // the URL of Elector.Proxy
}

func init() {
	products["proxy"] = proxyRows
	addRole("proxy.node", func(leader proxyAddrs, emit func(any)) error {
		node, err := linkNode([][]byte{bytes.Repeat([]byte{7}, 32)}, leader.Node)
		if err != nil {
			return err
		}
		standby := leader.Node != ""
		e, err := election.New(election.Config{Members: node, NonCandidate: standby, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			return err
		}
		small, large := make([]byte, 1<<10), make([]byte, 1<<20)
		var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if io.Copy(io.Discard, r.Body); r.URL.Path == "/large" {
				w.Write(large)
			} else {
				w.Write(small)
			}
		})
		proxy := e.Proxy(handler, nil)
		go e.Run(context.Background())
		if standby {
			target, err := url.Parse(leader.Plain)
			if err != nil {
				return err
			}
			handler = httputil.NewSingleHostReverseProxy(target)
		}
		emit(proxyAddrs{node.Addr(), httptest.NewServer(handler).URL, httptest.NewServer(proxy).URL})
		rest()
		return nil
	})
}

func proxyRows(b *bench) ([]row, error) {
	var addrs [3]proxyAddrs // none, the leader, the standby
	for i := range 2 {
		c, err := start("proxy.node", addrs[i])
		if err != nil {
			return nil, err
		}
		defer c.end()
		if err := c.receive(&addrs[i+1]); err != nil {
			return nil, err
		}
	}
	urls := []string{addrs[1].Plain, addrs[2].Plain, addrs[2].Proxy}
	var rows []row
	for _, c := range []struct {
		name, method, path string
		body               int
		goal               float64
	}{{"get", "GET", "/", 0, 1.5}, {"post", "POST", "/", 1 << 10, 1.5}, {"download", "GET", "/large", 0, 2}} {
		var ours, theirs []float64
		for range b.rounds {
			took, err := proxyRound(urls, c.method, c.path, make([]byte, c.body), b.length)
			if err != nil {
				return rows, err
			}
			theirs, ours = append(theirs, took[1]-took[0]), append(ours, took[2]-took[0])
		}
		peer := median(theirs)
		r := row{Name: "proxy." + c.name + ".added", Unit: "µs", Ours: median(ours), Peers: map[string]float64{"ReverseProxy": peer}}
		rows = append(rows, r.atMost(c.goal, peer, "ReverseProxy"))
	}
	return rows, nil
}

// proxyRound returns the median latency of each URL in microseconds.
func proxyRound(urls []string, method, path string, body []byte, length time.Duration) ([]float64, error) {
	samples := make([][]float64, len(urls))
	for end := time.Now().Add(length); time.Now().Before(end); {
		for i, base := range urls {
			for range 20 {
				req, err := http.NewRequest(method, base+path, bytes.NewReader(body))
				if err != nil {
					return nil, err
				}
				began := time.Now()
				res, err := http.DefaultClient.Do(req)
				if err != nil {
					return nil, err
				}
				_, err = io.Copy(io.Discard, res.Body)
				if res.Body.Close(); err != nil || res.StatusCode != http.StatusOK {
					return nil, fmt.Errorf("%s: status %d, error %v", base, res.StatusCode, err)
				}
				samples[i] = append(samples[i], float64(time.Since(began))/1e3)
			}
		}
	}
	var medians []float64
	for _, s := range samples {
		medians = append(medians, median(s))
	}
	return medians, nil
}
