package outbox

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Stats describes an Outbox. Run measures the backlog once a second.
type Stats struct {
	Backlog int           // committed messages of all nodes that await delivery, counted up to 100,000
	Oldest  time.Duration // age of the oldest of them
	Relayed uint64        // messages that this process passed to the hub, including repeats
}

// Stats returns a snapshot without querying the database.
func (o *Outbox) Stats() Stats {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.stats
}

func (o *Outbox) measure(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if n, oldest, err := o.table.backlog(ctx); err == nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.stats.Backlog, o.stats.Oldest = n, oldest
	}
}

// warnIfUnrelayed logs one warning if this process publishes without Run and no other relays.
func (o *Outbox) warnIfUnrelayed() {
	o.mu.Lock()
	running := o.running
	o.mu.Unlock()
	if !running && !o.life.Closed() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		if n, oldest, err := o.table.backlog(ctx); err == nil && oldest > 10*o.cfg.Poll {
			o.cfg.Logger.Warn("outbox messages are not being relayed: call Run on a node with a hub, "+
				"or add the outbox to the parts of nines.Run", "waiting", n, "oldest", oldest)
			return
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.watching = false
}

// Check returns an error if messages are not being relayed or have waited for more than 10 s. The
// error is a warning that does not affect readiness, because all nodes share the table.
func (o *Outbox) Check(context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	const remedy = "check the database and the hub; the messages stay in nines_outbox"
	switch s := o.stats; {
	case !o.running:
		return &warning{errors.New("not running"), "call Run"}
	case o.failure != nil:
		return &warning{o.failure, remedy}
	case s.Oldest > timeout:
		err := fmt.Errorf("%d messages are waiting, the oldest for %v", s.Backlog, s.Oldest.Round(time.Second))
		return &warning{err, remedy}
	}
	return nil
}

type warning struct {
	err    error
	remedy string
}

func (w *warning) Error() string  { return "outbox: " + w.err.Error() }
func (w *warning) Unwrap() error  { return w.err }
func (w *warning) Remedy() string { return w.remedy }
func (w *warning) Warning() bool  { return true }
