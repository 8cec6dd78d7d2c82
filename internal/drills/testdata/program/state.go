package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/ratelimit"
)

// addQueries writes a row and reads it back, which a router may do on a replica.
func (p *program) addQueries(context.Context) {
	p.onWebNodes("queries", func(ctx context.Context, r *record) error {
		if err := insert(ctx, p.db, "queries", r.Name, 0); err != nil {
			return err
		}
		var rows int
		err := p.db.QueryRowContext(ctx, "SELECT count(*) FROM ledger WHERE name = '"+r.Name+"'").Scan(&rows)
		if err == nil && rows == 0 {
			r.Wrong = "a read has missed the preceding write"
		}
		return err
	})
}

// addValues increments a shared counter. The record has the value that was read.
func (p *program) addValues(ctx context.Context) {
	values := p.app.Values()
	must(values.Add(ctx, "counter", []byte("0"), time.Hour))
	p.onWebNodes("values", func(ctx context.Context, r *record) error {
		old, err := values.Get(ctx, "counter")
		if err != nil {
			return err
		}
		r.Value = must(strconv.ParseInt(string(old), 10, 64))
		swapped, err := values.CompareAndSwap(ctx, "counter", old, fmt.Append(nil, r.Value+1), time.Hour)
		if swapped {
			r.Name = "swapped"
		}
		return err
	})
}

// addLimits competes for the one call that each interval allows.
func (p *program) addLimits(ctx context.Context) {
	limiter := must(p.app.Limiter(ctx, nil))
	p.onWebNodes("limits", func(ctx context.Context, r *record) error {
		r.Value = int64(r.Start / p.Interval)
		shared := limiter.Check(ctx) == nil // Otherwise the node enforces the limits alone.
		result, err := limiter.Allow(ctx, ratelimit.Limit{Key: fmt.Sprint(r.Value), Max: 1, Interval: time.Hour})
		if result.Allowed && shared && limiter.Check(ctx) == nil {
			r.Name = "allowed"
		}
		return err
	})
}

// addCache caches the time of each load, which shows whether an entry has survived an invalidation.
func (p *program) addCache(context.Context) {
	times := must(cache.New(cache.Config[time.Duration]{
		Node: p.app.Node(), DB: p.app.DB(), Name: "times",
		Load: func(context.Context, string) (time.Duration, error) { return p.now(), nil },
	}))
	check(p.app.Add(times))
	p.onWebNodes("cache", func(ctx context.Context, _ *record) error { return times.Invalidate(ctx, "key") })
	p.onEveryNode("lookup", func(ctx context.Context, r *record) error {
		loaded, err := times.Get(ctx, "key")
		r.Value = int64(loaded)
		return err
	})
}

// addFiles reads the file that was last stored, and stores another. Each file contains its key.
func (p *program) addFiles(ctx context.Context) {
	p.files = must(p.app.Files(ctx, nil))
	var last atomic.Value
	p.onWebNodes("files", func(ctx context.Context, r *record) error {
		if key, ok := last.Load().(string); ok {
			content, err := p.files.ReadFile(ctx, key)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			if string(content) != key {
				r.Wrong = fmt.Sprintf("file %s contains %q (error: %v)", key, content, err)
			}
		}
		_, err := p.files.WriteFile(ctx, r.Name, []byte(r.Name), nil)
		if err == nil {
			last.Store(r.Name)
		}
		return err
	})
}
