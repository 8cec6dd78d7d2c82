package filestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	storeIDKey = Reserved + "store-id" // holds 32 random hex digits
	probeDir   = Reserved + "probe/"   // the names of probe files start with the ID of their writer

	// retainedInterval is the time between successful write probes if the storage keeps deleted
	// ones. See Capabilities.RetainsProbes.
	retainedInterval = time.Hour
)

// A request on probeTopic is the key of a probe file. The response starts with one of these bytes,
// which are wire format.
const (
	responseSum          = 1 // followed by the SHA-256 of the content read
	responseNotFound     = 2 // the storage works but lacks the file; followed by the error text
	responseStorageFault = 3 // the responder's storage is failing; followed by the error text
)

// A request on verdictTopic starts with one of these bytes, which are wire format. It reports how
// the receiver did in the sender's probes. The response is empty.
const (
	verdictShared    = 1 // the receiver read everything that the sender wrote
	verdictStale     = 2 // the receiver still reads overwritten content, but may catch up
	verdictNotShared = 3 // followed by the reason
)

// probeFile describes a file of random content that this node wrote for its peers to read.
type probeFile struct {
	key     string
	sum     [sha256.Size]byte
	written time.Time
}

// probePeers tests whether the given peers see this node's writes, and sends each its verdict. The
// peers go through each step in parallel. The results are recorded in p.peers; an error means that
// this node could not write a probe file.
func (p *Proof) probePeers(ctx context.Context, due []string) error {
	prefix := probeDir + p.cfg.Cluster.ID() + "-"
	fresh, err := p.writeProbe(ctx, prefix+newID())
	if err != nil {
		return err
	}
	defer p.removeProbe(ctx, fresh.key)

	if p.reused.key == "" {
		if p.reused, err = p.writeProbe(ctx, prefix+"live"); err != nil {
			return err
		}
	}

	// A peer that does not find the first file, or reads other content, gets a second one under
	// another key before it is judged. Its mount may have cached the folder just before the write.
	var missing []string
	p.forEachPeer(due, func(id string) {
		if !p.probeNewKey(ctx, id, fresh, false) {
			p.mu.Lock()
			defer p.mu.Unlock()
			missing = append(missing, id)
		}
	})
	if len(missing) > 0 {
		second, err := p.writeProbe(ctx, prefix+newID())
		if err != nil {
			return err
		}
		defer p.removeProbe(ctx, second.key)
		p.forEachPeer(missing, func(id string) { p.probeNewKey(ctx, id, second, true) })
	}

	// Each peer has read the reused key before it is overwritten, so a cache shows as old content.
	p.forEachPeer(due, func(id string) { p.primeCache(ctx, id) })
	if p.reused, err = p.writeProbe(ctx, p.reused.key); err != nil {
		return err
	}
	p.forEachPeer(due, func(id string) {
		p.probeOverwrite(ctx, id)
		p.sendVerdict(ctx, id)
	})
	return nil
}

// probeNewKey asks a peer to read a file that was just created, and records the result. It returns
// false if the peer read other content or found no file. Such a mismatch is recorded only if final
// is set.
func (p *Proof) probeNewKey(ctx context.Context, id string, file probeFile, final bool) bool {
	mismatch, err := p.requestRead(ctx, id, file)

	p.mu.Lock()
	defer p.mu.Unlock()
	peer := p.peers[id]
	if peer == nil || ctx.Err() != nil {
		return true
	}
	if mismatch && !final {
		return false
	}
	if mismatch && !peer.notShared {
		p.cfg.Logger.Error("another member has another file store", "member", id, "err", err)
	}

	peer.lastProbe = time.Now()
	peer.readsNewKeys = err == nil
	switch {
	case err != nil && !mismatch:
		peer.recordFailure(err)
	case mismatch || peer.staleSince.IsZero(): // Only probeOverwrite can clear a stale cache.
		peer.err = err
		peer.notShared = mismatch
		peer.shared = err == nil
	}

	peer.responded = peer.responded || err == nil || mismatch
	peer.failures++
	if err == nil {
		peer.failures = 0
	}
	return !mismatch
}

// recordFailure records that a request or the peer's storage failed. That proves nothing, so
// earlier evidence of different stores stands.
func (peer *peerState) recordFailure(err error) {
	if !peer.notShared {
		peer.shared = false
		peer.err = err
	}
}

// primeCache makes a shared peer read the reused key before its first overwrite, so that a cache on
// that peer holds the old content. In later rounds, probeOverwrite has already done so.
func (p *Proof) primeCache(ctx context.Context, id string) {
	p.mu.Lock()
	peer := p.peers[id]
	skip := peer == nil || !peer.readsNewKeys || peer.primed
	p.mu.Unlock()
	if skip {
		return
	}

	if _, err := p.requestRead(ctx, id, p.reused); err == nil {
		p.mu.Lock()
		peer.primed = true
		p.mu.Unlock()
	}
}

// probeOverwrite asks a peer that passed probeNewKey to read the reused key, which was just
// overwritten, and records the result. A network mount may return the old content for a while, so
// the peer counts as not shared only after timeouts.stale.
func (p *Proof) probeOverwrite(ctx context.Context, id string) {
	p.mu.Lock()
	peer := p.peers[id]
	skip := peer == nil || !peer.readsNewKeys
	p.mu.Unlock()
	if skip {
		return
	}

	mismatch, err := p.requestRead(ctx, id, p.reused)

	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case ctx.Err() != nil:
	case err == nil:
		peer.staleSince = time.Time{}
		peer.primed = true
		peer.shared = true
		peer.notShared = false
		peer.err = nil
	case !mismatch:
		peer.recordFailure(err)
	case peer.staleSince.IsZero():
		peer.staleSince = p.reused.written
		peer.shared = false
		peer.err = fmt.Errorf("filestore: member %s still reads content that this node has overwritten", id)
	case time.Since(peer.staleSince) < p.timeouts.stale:
		peer.shared = false
		peer.notShared = false
		peer.err = fmt.Errorf("filestore: member %s still reads content that this node has overwritten", id)
	default:
		if !peer.notShared {
			p.cfg.Logger.Error("another member reads old contents of the file store", "member", id)
		}
		peer.shared = false
		peer.notShared = true
		peer.err = fmt.Errorf("%w: member %s reads content that was overwritten %s ago: its mount caches for too long", ErrNotShared, id, time.Since(peer.staleSince).Round(time.Second))
	}
}

// sendVerdict sends a peer the result of its probes. It sends nothing if they were inconclusive.
func (p *Proof) sendVerdict(ctx context.Context, id string) {
	p.mu.Lock()
	peer := p.peers[id]
	if peer == nil || !peer.responded {
		p.mu.Unlock()
		return
	}

	payload := []byte{verdictShared}
	switch {
	case peer.notShared:
		payload = append([]byte{verdictNotShared}, strings.TrimPrefix(peer.err.Error(), ErrNotShared.Error()+": ")...)
	case !peer.staleSince.IsZero():
		payload = []byte{verdictStale}
	case !peer.shared:
		p.mu.Unlock()
		return
	}
	p.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, p.timeouts.request)
	defer cancel()
	if _, err := p.cfg.Cluster.Request(ctx, id, verdictTopic, payload); err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		// Clearing shared makes the peer due again soon, which repeats the verdict.
		if peer.shared {
			peer.shared = false
			peer.err = fmt.Errorf("filestore: cannot send the result to member %s: %w", id, err)
		}
	}
}

// requestRead asks a peer to read file, and returns a nil error if the peer read the content that
// was written. If it read other content or found no file, mismatch is true and err wraps
// ErrNotShared. Any other error is inconclusive: the request or the peer's storage failed.
func (p *Proof) requestRead(ctx context.Context, id string, file probeFile) (mismatch bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeouts.request)
	defer cancel()
	response, err := p.cfg.Cluster.Request(ctx, id, probeTopic, []byte(file.key))

	p.mu.Lock()
	defer p.mu.Unlock()
	p.stats.Probes++
	if err != nil {
		p.stats.Failures++
		return false, fmt.Errorf("filestore: request to member %s failed: %w", id, err)
	}

	if len(response) == 1+len(file.sum) && response[0] == responseSum && bytes.Equal(response[1:], file.sum[:]) {
		p.stats.Visible = time.Since(file.written)
		return false, nil
	}

	p.stats.Failures++
	if len(response) > 0 && response[0] == responseStorageFault {
		return false, fmt.Errorf("filestore: member %s has a fault: %s", id, response[1:])
	}
	if len(response) > 0 && response[0] == responseNotFound {
		return true, fmt.Errorf("%w: member %s cannot read a probe file that its peer wrote: %s", ErrNotShared, id, response[1:])
	}
	return true, fmt.Errorf("%w: member %s reads other content than its peer wrote", ErrNotShared, id)
}

// writeProbe stores random content under key.
func (p *Proof) writeProbe(ctx context.Context, key string) (probeFile, error) {
	random := newID()
	file := probeFile{key: key, sum: sha256.Sum256([]byte(random)), written: time.Now()}
	err := p.trackIO(func() error {
		_, err := p.cfg.Store.driver.Put(ctx, key, strings.NewReader(random), &PutOptions{Size: int64(len(random))})
		return err
	})
	if err != nil {
		return probeFile{}, fmt.Errorf("the store cannot be written: %w", err)
	}
	return file, nil
}

// removeProbe deletes a probe file, even after ctx has ended. It gives up after removeTimeout,
// because the storage may hang.
func (p *Proof) removeProbe(ctx context.Context, key string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	_ = p.cfg.Store.driver.Delete(ctx, key)
}

// forEachPeer calls fn for all ids in parallel and waits for the calls.
func (p *Proof) forEachPeer(ids []string, fn func(id string)) {
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() { fn(id) })
	}
	wg.Wait()
}
