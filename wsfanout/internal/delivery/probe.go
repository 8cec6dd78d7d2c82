package delivery

import "sync"

// A Probe gives the hub's tests access to the internals of a Delivery.
type Probe struct{ D *Delivery }

// LocksExcept returns all locks but those of one shard.
func (p Probe) LocksExcept(shard int) []*sync.Mutex {
	locks := []*sync.Mutex{&p.D.exec, &p.D.stepsMu}
	for i := range p.D.shards {
		if s := &p.D.shards[i]; i != shard {
			locks = append(locks, &s.exec, &s.mu)
		}
	}
	return locks
}

// Queued returns the number of waiting steps, and of events in the queues of large topics.
func (p Probe) Queued() (steps, events int) { return p.D.queued(), int(p.D.backlog.Load()) }

// TurnLocked runs the steps and one batch of a large topic.
func (p Probe) TurnLocked() {
	p.D.drainLocked()
	p.D.serveBatchLocked(p.D.nextBusy())
}

// RewindLocked moves the subscribers of a topic back by one message.
func (p Probe) RewindLocked(topic string) {
	for _, s := range p.D.Topics[topic].Subs {
		s.pos.Offset--
	}
}

// LeftoversLocked names the buffers that an idle node should have released.
func (p Probe) LeftoversLocked() (names []string) {
	if p.D.frameCache.bytes > 0 {
		names = append(names, "prepared frames")
	}
	for _, s := range p.D.attached {
		if s.fills != nil {
			names = append(names, "frames of a fill")
		}
	}
	return names
}
