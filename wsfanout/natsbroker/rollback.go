package natsbroker

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// A rollbackDetector detects that the stream has been rolled back, after a power failure or a
// restore. The stream would then assign the same sequence numbers again, and hubs the same
// positions.
//
// It remembers the newest message that this process has seen, and checks later that the stream
// still has it. If not, the Broker gives the store a new ID, so that every hub starts each topic in
// a new epoch and reports a gap.
type rollbackDetector struct {
	verifying chan struct{} // held by the one running verification

	mu           sync.Mutex
	latest       storedMessage
	pinned       []storedMessage // former values of latest that have to be verified
	suspected    uint64          // counts events that call for a verification before the next request
	cleared      uint64          // value of suspected when the last successful verification began
	lastVerified progress        // the state of the stream at the last verification
}

// A progress is the end of the stream, and the message that was verified against it. While it stays
// the same, that message needs no further check.
type progress struct {
	verified, seq uint64
	time          int64
}

// maxPinned bounds the memory that a long outage takes. The oldest messages are kept.
const maxPinned = 16

// probeToken is not valid base64, so it is the subject of no topic.
const probeToken = "-"

// prefixOf returns a subject without its last token, which leaves the part that names the store.
func prefixOf(subject string) string { return subject[:strings.LastIndexByte(subject, '.')+1] }

// observe records a message that the stream has stored.
func (d *rollbackDetector) observe(m storedMessage) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if m.Seq > d.latest.Seq || prefixOf(m.Subject) != prefixOf(d.latest.Subject) {
		d.latest = m
	}
}

// newest returns the highest sequence number seen in the store with this subject prefix.
func (d *rollbackDetector) newest(prefix string) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if prefixOf(d.latest.Subject) != prefix {
		return 0
	}
	return d.latest.Seq
}

// suspect requires a verification before the next read or append.
func (d *rollbackDetector) suspect() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.suspected++
	d.pinLocked()
}

// pinLocked keeps latest for the next verification, even if newer messages replace it.
func (d *rollbackDetector) pinLocked() {
	same := func(m storedMessage) bool { return m.Seq == d.latest.Seq && m.Subject == d.latest.Subject }
	if d.latest.Seq != 0 && len(d.pinned) < maxPinned && !slices.ContainsFunc(d.pinned, same) {
		d.pinned = append(d.pinned, d.latest)
	}
}

func (d *rollbackDetector) needsVerification() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.suspected != d.cleared
}

// verify checks that the stream still has the messages that this process has seen. Unless periodic
// is set, it does so only after suspect.
func (b *Broker) verify(ctx context.Context, periodic bool) error {
	d := &b.rollback
	if !periodic && !d.needsVerification() {
		return nil
	}

	select {
	case d.verifying <- struct{}{}:
		defer func() { <-d.verifying }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// The verification for which this call has waited may have been enough.
	if !periodic && !d.needsVerification() {
		return nil
	}

	d.mu.Lock()
	d.pinLocked()
	pinned := slices.Clone(d.pinned)
	suspected := d.suspected
	lastVerified := d.lastVerified
	d.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s, err := b.js.Stream(ctx, b.cfg.Stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) && !periodic {
		s, err = b.open(ctx) // only on demand: an operator may be about to restore the stream
	}
	if err != nil {
		return err
	}

	info, err := b.renewAfterRestart(ctx, s.CachedInfo())
	if err != nil {
		return err
	}
	if err := b.accept(info); err != nil {
		return err
	}

	now := progress{seq: info.State.LastSeq, time: info.State.LastTime.UnixNano()}
	for _, m := range pinned {
		now.verified = m.Seq
		if now == lastVerified {
			continue // an idle stream costs no further request
		}
		lost, err := b.lost(ctx, info, m)
		if err == nil && lost {
			err = b.renew(ctx, info.Config)
		}
		if err != nil {
			return err
		}
		if lost {
			break
		}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.cleared = suspected
	d.lastVerified = now
	if d.suspected == suspected {
		d.pinned = nil
	}
	return nil
}

// lost reports whether the stream has lost m other than through its limits. A false positive would
// send a gap to every client, so a low sequence number from a server that may lag is not proof
// enough.
func (b *Broker) lost(ctx context.Context, info *jetstream.StreamInfo, m storedMessage) (bool, error) {
	prefix := b.storeSubject(storeOf(&info.Config), "")
	if prefixOf(m.Subject) != prefix {
		return false, nil // the store has been renewed already
	}

	// Only the leader acknowledges a message, so the number of a probe shows where the stream
	// really ends.
	if info.State.LastSeq < m.Seq {
		ack, err := b.js.Publish(ctx, prefix+probeToken, nil)
		if err != nil {
			return false, err
		}
		if ack.Sequence <= m.Seq {
			return true, nil
		}
	}

	got, err := b.get(ctx, query{Seq: m.Seq})
	if err != nil || got.Seq != 0 {
		return got.Subject != m.Subject || !bytes.Equal(got.Data, m.Data), err
	}
	// Limits remove the oldest messages of a subject, never the newest.
	last, err := b.get(ctx, query{Last: m.Subject})
	return last.Seq != 0 && last.Seq < m.Seq, err
}

// renew gives the store a new ID. Processes that do so in the same minute choose the same one.
func (b *Broker) renew(ctx context.Context, c jetstream.StreamConfig) error {
	s, err := b.js.UpdateStream(ctx, withNextStore(c, time.Now().Unix()/60))
	if err != nil {
		return fmt.Errorf("the stream has lost messages, and its subject cannot be changed: %w", err)
	}
	b.recordState(s.CachedInfo())
	return nil
}

// withNextStore returns c with a new store ID, which depends only on the present one and on salt.
func withNextStore(c jetstream.StreamConfig, salt any) jetstream.StreamConfig {
	const idBytes = 11 // In hex, the ID is then as long as the NUID of a new stream.
	sum := sha256.Sum256(fmt.Append(nil, storeOf(&c), salt))
	return withStore(c, hex.EncodeToString(sum[:idBytes]))
}

// serverKey is the entry of a stream's metadata that names the last process of its only server.
const serverKey = "nines.server"

// renewAfterRestart gives the store a new ID if the stream's only server has restarted, and returns the
// stream's state. The server may have lost messages that no running hub has seen.
//
// Each process of a server has its own ID, which only the clients of that server learn.
func (b *Broker) renewAfterRestart(ctx context.Context, info *jetstream.StreamInfo) (*jetstream.StreamInfo, error) {
	c := info.Config
	if c.Replicas > 1 || info.Cluster == nil || info.Cluster.Leader != b.cfg.Conn.ConnectedServerName() {
		return info, nil
	}
	last, now := c.Metadata[serverKey], b.cfg.Conn.ConnectedServerId()
	if now == last || now == "" {
		return info, nil
	}

	if last != "" {
		c = withNextStore(c, now)
	}
	c.Metadata = map[string]string{}
	maps.Copy(c.Metadata, info.Config.Metadata)
	c.Metadata[serverKey] = now

	s, err := b.js.UpdateStream(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("the stream's server has started, and that cannot be recorded: %w", err)
	}
	return s.CachedInfo(), nil
}
