package natsbroker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"
)

// streamState is what the Broker last learned about the stream.
type streamState struct {
	store    string // wsfanout.Log.ID
	newest   uint64
	replicas int
	batches  bool // the stream accepts atomic batches
	staged   bool // the server stages each batch in a file
}

func (b *Broker) state() streamState {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stream
}

// recordState records the stream's state. If the store ID has changed, it reports a possible loss
// to all followers.
func (b *Broker) recordState(info *jetstream.StreamInfo) {
	c := &info.Config
	s := streamState{
		store:    storeOf(c),
		newest:   info.State.LastSeq,
		replicas: c.Replicas,
		batches:  c.AllowAtomicPublish,
		staged:   c.Replicas == 1 && c.Storage == jetstream.FileStorage,
	}

	b.mu.Lock()
	changed := b.stream.store != s.store
	b.stream = s
	b.mu.Unlock()
	if changed {
		b.repeating.Clear()
		b.reportLossToAll()
	}
}

// open creates the stream or brings its settings up to date.
func (b *Broker) open(ctx context.Context) (jetstream.Stream, error) {
	for {
		s, err := b.js.Stream(ctx, b.cfg.Stream)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			want := withStore(b.cfg.apply(newStream(b.cfg.Stream)), nuid.Next())
			s, err = withBatches(ctx, want, b.js.CreateStream)
			if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) {
				continue // another process was faster
			}
			return s, err
		}
		if err != nil {
			return nil, err
		}

		have := s.CachedInfo().Config
		store := storeOf(&have)
		if store == "" {
			return nil, fmt.Errorf("it exists with the subjects %q: choose an unused name", have.Subjects)
		}
		return withBatches(ctx, withStore(b.cfg.apply(have), store),
			func(ctx context.Context, want jetstream.StreamConfig) (jetstream.Stream, error) {
				if reflect.DeepEqual(want, have) {
					return s, nil
				}
				return b.js.UpdateStream(ctx, want)
			})
	}
}

// withBatches calls put with atomic batches enabled and, if the server refuses, with c as it is.
func withBatches(ctx context.Context, c jetstream.StreamConfig,
	put func(context.Context, jetstream.StreamConfig) (jetstream.Stream, error),
) (jetstream.Stream, error) {
	batched := c
	batched.AllowAtomicPublish = true
	s, err := put(ctx, batched)
	if _, refused := errors.AsType[*jetstream.APIError](err); refused && !c.AllowAtomicPublish {
		return put(ctx, c)
	}
	return s, err
}

// withStore sets the subjects of a store. Because they contain its ID, a hub cannot append to a
// store's successor by mistake.
func withStore(c jetstream.StreamConfig, store string) jetstream.StreamConfig {
	source := c.Name + ".in." + store + ".*"
	c.Subjects = []string{source}
	c.RePublish = &jetstream.RePublish{Source: source, Destination: c.Name + ".out.{{wildcard(1)}}"}
	return c
}

// storeOf returns the store ID in a stream's subject, or "" if the stream is not a Broker's.
func storeOf(c *jetstream.StreamConfig) string {
	if len(c.Subjects) != 1 {
		return ""
	}
	rest, ok := strings.CutPrefix(c.Subjects[0], c.Name+".in.")
	store, ok2 := strings.CutSuffix(rest, ".*")
	if !ok || !ok2 {
		return ""
	}
	return store
}

var errNoLeader = errors.New("the stream has no leader: start a majority of its servers")

// info returns the stream as its leader sees it. It recreates a deleted stream.
func (b *Broker) info(ctx context.Context) (jetstream.Stream, error) {
	s, err := b.js.Stream(ctx, b.cfg.Stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		s, err = b.open(ctx)
	}
	if err != nil {
		return nil, err
	}
	return s, b.accept(s.CachedInfo())
}

// maxInfoDelay is the longest that a request for the stream's state waits for the previous one,
// which may be slow or lost.
const maxInfoDelay = 5 * time.Millisecond

// sharedInfo lets concurrent callers share one request for the stream's state, which costs the
// server several times as much as an append.
type sharedInfo struct {
	mu     sync.Mutex
	latest *infoCall // the last request that has begun, or nil
	next   *infoCall // the request that callers can join, or nil
}

// An infoCall is a shared request. Its first caller sends it.
type infoCall struct {
	done      chan struct{} // closed when the fields below are set
	stream    jetstream.Stream
	err       error
	abandoned bool // the first caller's context has ended, which is no result for the others
}

// get returns the result of a call of request that began after get was called.
func (i *sharedInfo) get(ctx context.Context, request func(context.Context) (jetstream.Stream, error)) (jetstream.Stream, error) {
	for ctx.Err() == nil {
		c, first := i.join()
		if first {
			i.begin()
			c.stream, c.err = request(ctx)
			c.abandoned = ctx.Err() != nil
			close(c.done)
			return c.stream, c.err
		}

		select {
		case <-c.done:
			if !c.abandoned {
				return c.stream, c.err
			}
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}

// join returns the next request and reports whether the caller is its first.
func (i *sharedInfo) join() (c *infoCall, first bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	first = i.next == nil
	if first {
		i.next = &infoCall{done: make(chan struct{})}
	}
	return i.next, first
}

// begin waits briefly for the previous request, and then closes the next one to further callers.
func (i *sharedInfo) begin() {
	i.mu.Lock()
	previous := i.latest
	i.mu.Unlock()

	if previous != nil {
		select {
		case <-previous.done:
		case <-time.After(maxInfoDelay):
		}
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	i.latest = i.next
	i.next = nil
}

// accept records info unless a replica sent it. Replicas respond if there is no leader, and may
// lag.
func (b *Broker) accept(info *jetstream.StreamInfo) error {
	if info.Config.Replicas > 1 && info.Cluster != nil && info.Cluster.Leader == "" {
		return errNoLeader
	}
	b.recordState(info)
	return nil
}

// query selects a stored message: by Seq, the last of a subject, or a subject's first from Seq on.
type query struct {
	Seq  uint64 `json:"seq,omitempty"`
	Last string `json:"last_by_subj,omitempty"`
	Next string `json:"next_by_subj,omitempty"`
}

// A storedMessage is a message in the stream.
type storedMessage struct {
	Subject string `json:"subject"`
	Seq     uint64 `json:"seq"`
	Data    []byte `json:"data"`
}

// get requests a message from the stream's leader. The result has Seq 0 if there is none.
// jetstream.Stream.GetMsg would use any replica if the operator has allowed direct gets.
func (b *Broker) get(ctx context.Context, q query) (storedMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := json.Marshal(q)
	if err != nil {
		return storedMessage{}, err
	}

	m, err := b.requests.request(ctx, &nats.Msg{Subject: b.cfg.apiPrefix() + "STREAM.MSG.GET." + b.cfg.Stream, Data: body})
	if err != nil {
		return storedMessage{}, err
	}

	var response struct {
		Message storedMessage       `json:"message"`
		Error   *jetstream.APIError `json:"error"`
	}
	if err := json.Unmarshal(m.Data, &response); err != nil {
		return storedMessage{}, err
	}
	if e := response.Error; e != nil && e.ErrorCode != jetstream.JSErrCodeMessageNotFound {
		return storedMessage{}, e
	}
	return response.Message, nil
}
