package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// timeout bounds each batch. It is far shorter than the hub's memory of IDs, so a process that
	// resumes from a long pause does not publish the rows that it read before.
	timeout = 10 * time.Second
	// minDelay is how soon after Publish the outbox first looks for the commit.
	minDelay = 2 * time.Millisecond
	// recordDelay is how long acknowledgements are collected for one UPDATE.
	recordDelay = 20 * time.Millisecond
)

// errCutOff reports that the hub acknowledged a row after this node had lost the majority.
var errCutOff = errors.New("this node is cut off from most members")

// Run relays committed messages and deletes expired ones until Shutdown is called or ctx ends.
// It outlasts outages of the database and the hub, which Check reports, and returns nil.
func (o *Outbox) Run(ctx context.Context) error {
	ok, err := o.life.Start()
	if err != nil {
		return fmt.Errorf("outbox: run: %w", err)
	} else if !ok {
		return nil
	}
	defer o.life.Finish()
	o.setRunning(true)
	work, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { o.followCommits(work) })
	wg.Go(func() { every(work, o.cfg.Poll, o.poll) })
	wg.Go(func() { every(work, time.Second, o.measure) })
	wg.Go(func() { every(work, min(time.Minute, o.cfg.Retention), o.clean) })
	select {
	case <-ctx.Done():
	case <-o.life.Stopping():
		last, cancel := context.WithTimeout(ctx, time.Second)
		_ = o.relay(last, nil) // another node or the next start relays the rest
		cancel()
	}
	stop()
	wg.Wait()
	o.setRunning(false)
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = o.record(last)
	return nil
}

// Shutdown relays pending messages for up to a second and stops Run. Call it before Hub.Shutdown.
func (o *Outbox) Shutdown(ctx context.Context) error {
	if err := o.life.Stop(ctx); err != nil {
		return fmt.Errorf("outbox: shutdown: %w", err)
	}
	return nil
}

func (o *Outbox) setRunning(on bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running = on
}

func every(ctx context.Context, interval time.Duration, fn func(context.Context)) {
	for ctx.Err() == nil {
		fn(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(interval):
		}
	}
}

// poll relays the messages of all processes.
func (o *Outbox) poll(ctx context.Context) {
	err := errors.Join(o.relay(ctx, nil), o.record(ctx))
	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil && o.failure == nil && ctx.Err() == nil {
		o.cfg.Logger.Warn("outbox cannot relay messages; they stay in the table", "error", err)
	}
	o.failure = err
}

// followCommits looks for this process's commits with a growing delay, because database/sql does
// not report them, and records acknowledgements. It leaves errors for poll to report.
func (o *Outbox) followCommits(ctx context.Context) {
	var look, record <-chan time.Time
	var delay time.Duration
	for {
		select {
		case <-ctx.Done():
			return
		case <-o.wake:
			if look == nil || delay > minDelay {
				look, delay = time.After(minDelay), minDelay
			}
			if record == nil {
				record = time.After(recordDelay)
			}
		case <-look:
			look = nil
			if topics := o.expectedTopics(); len(topics) > 0 {
				_ = o.relay(ctx, topics)
				delay += delay / 2
				look = time.After(delay)
			}
		case <-record:
			record = nil
			_ = o.record(ctx)
		}
	}
}

func (o *Outbox) expectedTopics() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	var topics []string
	for m, at := range o.expected {
		if topics = append(topics, m.topic); time.Since(at) > o.cfg.Poll {
			delete(o.expected, m)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// relay publishes the pending rows of the topics, or of all. Any number of relays may run at once:
// a snapshot that contains a row also contains every unsent row that committed before it, and each
// relay publishes a topic's rows one at a time. A topic that fails does not hold up the others.
func (o *Outbox) relay(ctx context.Context, topics []string) error {
	var failed []string
	var failure error
	for {
		batch, cancel := context.WithTimeout(ctx, timeout)
		rows, more, err := o.pending(batch, topics, failed)
		if err == nil {
			for topic, err := range o.publish(batch, rows) {
				if errors.Is(err, errCutOff) {
					more = true // the row is still pending
				} else {
					failed, failure = append(failed, topic), err
				}
			}
		}
		cancel()
		if err == nil && more {
			err = o.record(ctx)
		}
		if err != nil || !more || len(failed) >= batchSize {
			return cmp.Or(err, failure)
		}
	}
}

// publish hands rows to the hub, with one goroutine per topic, and returns the errors by topic.
func (o *Outbox) publish(ctx context.Context, rows []row) map[string]error {
	byTopic, errs := map[string][]row{}, map[string]error{}
	o.mu.Lock()
	for _, r := range rows {
		if _, ok := o.acked[r.rowKey]; !ok {
			byTopic[r.topic] = append(byTopic[r.topic], r)
		}
	}
	o.mu.Unlock()
	var wg sync.WaitGroup
	for topic, rows := range byTopic {
		wg.Go(func() {
			for _, r := range rows {
				at, err := o.cfg.Hub.Publish(ctx, topic, r.data, &r.opts)
				if minority, _ := o.side.minority(); minority && err == nil {
					err = errCutOff
				}
				o.mu.Lock()
				if err != nil {
					errs[topic] = fmt.Errorf("row %d of topic %q: %w", r.id, topic, err)
					o.mu.Unlock()
					return
				}
				o.acked[r.rowKey] = at
				delete(o.expected, message{topic, r.opts.ID})
				o.stats.Relayed++
				o.mu.Unlock()
				o.notify()
			}
		})
	}
	wg.Wait()
	return errs
}

// record writes the positions of acknowledged rows to the table.
func (o *Outbox) record(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	o.mu.Lock()
	acked := maps.Clone(o.acked)
	o.mu.Unlock()
	all := slices.SortedFunc(maps.Keys(acked), func(a, b rowKey) int { return cmp.Compare(a.id, b.id) })
	for keys := range slices.Chunk(all, batchSize) {
		if err := o.table.markSent(ctx, keys, acked); err != nil {
			return err
		}
		o.mu.Lock()
		for _, k := range keys {
			delete(o.acked, k)
		}
		o.mu.Unlock()
	}
	return nil
}

func (o *Outbox) clean(ctx context.Context) {
	var err error
	for more := true; more && err == nil; {
		batch, cancel := context.WithTimeout(ctx, timeout)
		more, err = o.table.deleteExpired(batch, o.cfg.Retention)
		cancel()
	}
	if err != nil && ctx.Err() == nil {
		o.cfg.Logger.Warn("outbox cannot delete expired messages", "error", err)
	}
}
