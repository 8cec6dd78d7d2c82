//go:build linux

package soak

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/soak/history"
)

const (
	workloadPort   = ":8066"
	revokeInterval = time.Second
	lookupInterval = 700 * time.Millisecond
)

// entryHandler serves one cached entry that stands for a session. Chat's own sign-out would not do,
// because it succeeds even if its invalidation fails.
func entryHandler(db *dbrouter.Master, node *cluster.Node) (http.Handler, error) {
	type entry struct {
		version int
		loaded  time.Time
	}
	entries, err := cache.New(cache.Config[entry]{
		Node: node, Name: "soak", Load: func(ctx context.Context, _ string) (e entry, err error) {
			err = db.QueryRowContext(ctx, `SELECT version FROM soak_entry`).Scan(&e.version)
			e.loaded = time.Now()
			return e, err
		},
	})
	mux := http.NewServeMux()
	mux.HandleFunc("GET /entry", func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		e, err := entries.Get(r.Context(), "entry")
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(history.Lookup{Version: e.version, Cached: e.loaded.Before(began)})
	})
	mux.HandleFunc("POST /entry/{version}", func(w http.ResponseWriter, r *http.Request) {
		version, err := strconv.Atoi(r.PathValue("version"))
		if err == nil { // an abandoned request may arrive late
			_, err = db.ExecContext(r.Context(), db.Rebind(`UPDATE soak_entry SET version = GREATEST(version, ?)`), version)
		}
		if err == nil {
			err = entries.Invalidate(r.Context(), "entry")
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	return mux, err
}

// revokeAndLookUp replaces the entry through the proxy again and again, until ctx ends. It asks
// each node for the entry right after each revocation, and in between.
func (r *rig) revokeAndLookUp(ctx context.Context) {
	var lookups sync.WaitGroup
	defer lookups.Wait()
	for _, n := range r.nodes {
		lookups.Go(func() { every(ctx, lookupInterval, n.recordLookup) })
	}
	u, version := &user{rig: r, name: "revoker"}, 0
	every(ctx, revokeInterval, func() {
		version++
		u.repeat(history.Op{Kind: history.Revoke, Number: version}, func(*history.Op) error {
			res, err := r.http.Post(fmt.Sprint(site, workloadPort, "/entry/", version), "", nil)
			if err != nil {
				return err
			}
			if err = res.Body.Close(); res.StatusCode != http.StatusOK {
				err = statusError(res.StatusCode)
			}
			return err
		})
		for _, n := range r.nodes {
			lookups.Go(n.recordLookup)
		}
	})
}

func (n *node) recordLookup() {
	var l history.Lookup
	at := n.now()
	if body, err := n.fetch("http://" + addr(n.host) + workloadPort + "/entry"); err == nil && json.Unmarshal(body, &l) == nil {
		l.At, l.Until, l.Node = at, n.now(), n.i+1
		n.record(func(h *history.History) { h.Lookups = append(h.Lookups, l) })
	}
}
