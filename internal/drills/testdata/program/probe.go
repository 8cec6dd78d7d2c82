package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"time"
)

// A record is a laws.Record, which the previous release does not have.
type record struct {
	Node, Op   string
	Start, End time.Duration
	Name       string
	Value      int64
	Err, Wrong string
}

// A probe is a call that the program repeats. It may fill in the details of its record, whose Name
// is unique at first.
type probe struct {
	op   string
	call func(context.Context, *record) error
}

func (p *program) onEveryNode(op string, call func(context.Context, *record) error) {
	p.probes = append(p.probes, probe{op, call})
}

func (p *program) onWebNodes(op string, call func(context.Context, *record) error) {
	if p.isWeb() {
		p.onEveryNode(op, call)
	}
}

// runProbes repeats each probe until ctx ends. The probes are spread over the interval, unless the
// configuration asks for bursts.
func (p *program) runProbes(ctx context.Context) {
	for _, probe := range p.probes {
		var offset time.Duration
		if !p.Bursts {
			offset = rand.N(p.Interval)
		}
		go func() {
			for sleep(ctx, p.Interval-(p.now()+offset)%p.Interval) {
				p.request(context.WithoutCancel(ctx), probe)
			}
		}()
	}
	<-ctx.Done()
}

// request makes one call. If there is a timeout, it returns by then even if the driver does not,
// because a server's next request would not wait either.
func (p *program) request(ctx context.Context, probe probe) {
	ctx, cancel := p.withTimeout(ctx)
	go func() {
		defer cancel()
		_ = p.record(probe.op, func(r *record) error { return probe.call(ctx, r) })
	}()
	<-ctx.Done()
}

func (p *program) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.Timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, p.Timeout)
}

// record calls fn, and writes a record with its result.
func (p *program) record(op string, fn func(*record) error) error {
	r := record{Op: op, Start: p.now()}
	r.Name = fmt.Sprintf("%s-%d", p.Name, r.Start)
	err := fn(&r)
	if err != nil {
		r.Err = err.Error()
	}
	p.write(r)
	return err
}

func (p *program) write(r record) {
	r.Node, r.End = p.Name, p.now()
	p.output.Lock()
	defer p.output.Unlock()
	check(json.NewEncoder(os.Stdout).Encode(r))
}

func (p *program) now() time.Duration { return time.Since(p.Epoch) }

// sleep waits for d, and reports whether ctx is still live.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
