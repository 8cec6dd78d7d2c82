package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
)

func init() { parts = append(parts, (*program).addForwarder) }

// addForwarder sends requests to random peers, each of which must respond itself.
func (p *program) addForwarder(context.Context) {
	node := p.app.Node()
	forwarder := must(p.app.Forwarder("sessions", p.recordRequests("forwarded")))
	p.mux.HandleFunc("/session", func(w http.ResponseWriter, r *http.Request) {
		if err := forwarder.Serve(w, r, r.URL.Query().Get("node")); err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
		}
	})
	p.onWebNodes("forward", func(ctx context.Context, r *record) error {
		peers := slices.DeleteFunc(slices.Clone(node.Alive()), func(id string) bool { return id == node.ID() })
		if len(peers) == 0 {
			return errors.New("this node has no peer")
		}
		peer := peers[rand.N(len(peers))]
		responder, err := p.send(ctx, "POST", "/session?"+url.Values{"node": {peer}, "name": {r.Name}}.Encode())
		if err == nil && responder != peer {
			r.Wrong = fmt.Sprintf("%q responded to a request for %q", responder, peer)
		}
		return err
	})
}
