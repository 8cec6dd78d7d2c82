package wsfanout

// A lossReporter is a Transport that reports lost frames on both ends of a link.
type lossReporter interface {
	HandleLoss(topic string, fn func(peer string, session uint64)) (stop func())
}

// interrupt records that frames to or from the peer were lost, and discards the queue. Nothing is
// queued until the peer is reachable again, because it has usually crashed. The caller holds the
// protocol lock.
func (p *peer) interrupt() {
	p.interrupted = true
	p.discard()
}

// resumeLocked repairs a link that was interrupted or may have lost frames, and requests that the
// peer do the same. Both then repeat what the frames may have carried (R24). It must run as an
// input of the protocol, before the peer's next frame is handled.
func (ps *peers) resumeLocked(p *peer) {
	needsRepair := p.interrupted || p.mayHaveLost
	if !needsRepair || p.ended() {
		return
	}

	ps.log.Warn("messages between two hubs may have been lost; resynchronizing", "peer", p.id)
	p.interrupted = false
	p.mayHaveLost = false

	// The peer may have missed the response from which revocation times are counted. Both hubs
	// count from this one, whose number is too low to end a pending reauthorization.
	c := ps.respondLocked(p, 1)
	c.Resync = true
	p.mu.Lock()
	p.endFrame()
	p.items = append(p.items, linkItem{control: c})
	p.mu.Unlock()

	ps.resyncLocked(p)
}

// resyncLocked repeats everything that lost frames may have carried: revocations, the greeting,
// requests of the topic protocol and presence reports.
func (ps *peers) resyncLocked(p *peer) {
	p.mu.Lock()
	p.sentRevocations = 0
	p.mu.Unlock()
	ps.greetLocked(p)
	ps.onResyncLocked(p.id)
}
