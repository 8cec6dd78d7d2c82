package natsbroker

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/nines-go/nines/wsfanout"
)

// Error codes of the server that the client library has no names for.
const (
	codeBatchDisabled    jetstream.ErrorCode = 10174
	codeBatchIncomplete  jetstream.ErrorCode = 10176
	codeBatchHeader      jetstream.ErrorCode = 10177 // 2.12.0 refuses message IDs in batches
	codeBatchTooLarge    jetstream.ErrorCode = 10199
	codeBatchDuplicate   jetstream.ErrorCode = 10201
	codeBatchesInFlight  jetstream.ErrorCode = 10210
	codeDuplicatePending jetstream.ErrorCode = 10158
)

// minStaged is the smallest batch that is worth staging in a file.
const minStaged = 4

// load counts the appends in flight and remembers their peak for a quarter of a second.
type load struct {
	mu        sync.Mutex
	now, peak int
	peakAt    time.Time
}

// add changes the count and returns its recent peak.
func (l *load) add(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now += n
	if l.now >= l.peak || time.Since(l.peakAt) > time.Second/4 {
		l.peak = l.now
		l.peakAt = time.Now()
	}
	return l.peak
}

// Append implements wsfanout.Broker.
func (b *Broker) Append(ctx context.Context, store, topic, id string, after uint64, data []byte) (e wsfanout.Entry, again bool, err error) {
	e, again, err = b.appendOne(ctx, store, topic, id, after, data)
	if errors.Is(err, errFormerStore) {
		b.repeating.Store(topic, true)
		return b.appendOne(ctx, store, topic, id+"\x00"+store, after, data)
	}

	if err == nil && !again {
		b.repeating.Delete(topic)
	}
	return e, again, err
}

// errFormerStore means that the stream knows an ID from one of its former stores, whose entries no
// subscriber can read.
var errFormerStore = errors.New("natsbroker: the ID belongs to a former store")

// appendOne is Append, except that it returns errFormerStore for such an ID.
func (b *Broker) appendOne(ctx context.Context, store, topic, id string, after uint64, data []byte) (e wsfanout.Entry, again bool, err error) {
	ack, err := b.publish(ctx, store, topic, []string{id}, after, [][]byte{data})
	if err != nil {
		return e, false, appendError(topic, err)
	}
	if !ack.Duplicate {
		return wsfanout.Entry{Number: ack.Sequence, Data: data}, false, nil
	}

	// The ID is known. The caller needs the entry that was stored for it.
	first, err := b.get(ctx, query{Seq: ack.Sequence})
	if err != nil {
		return e, false, appendError(topic, err)
	}

	if first.Seq != 0 && prefixOf(first.Subject) != b.storeSubject(store, "") {
		return e, false, errFormerStore
	}
	return wsfanout.Entry{Number: ack.Sequence, Data: first.Data}, true, nil
}

// AppendBatch implements wsfanout.BatchAppender with JetStream's atomic batches.
func (b *Broker) AppendBatch(ctx context.Context, store, topic string, ids []string, after uint64, data [][]byte) (n int, last uint64, err error) {
	state := b.state()
	least := 2
	if _, repeating := b.repeating.Load(topic); repeating || !state.batches {
		return 0, 0, nil
	}

	if state.staged {
		// Staging holds up all topics. It pays only while other appends do not keep the server
		// busy.
		least = minStaged + b.load.add(0)
	}

	for n = len(ids); n >= least; n /= 2 {
		ack, err := b.publish(ctx, store, topic, ids[:n], after, data[:n])
		if err == nil {
			return n, ack.Sequence, nil
		}

		// A smaller batch may succeed after the first group of errors. After the second, the hub
		// appends the messages singly.
		switch codeOf(err) {
		case codeBatchDuplicate, codeDuplicatePending, codeBatchTooLarge, codeBatchIncomplete:
		case codeBatchDisabled, codeBatchHeader, codeBatchesInFlight:
			return 0, 0, nil
		default:
			return 0, 0, appendError(topic, err)
		}
	}
	return 0, 0, nil
}

// codeOf returns the server's code of an error, or 0.
func codeOf(err error) jetstream.ErrorCode {
	if api, ok := errors.AsType[*jetstream.APIError](err); ok {
		return api.ErrorCode
	}
	return 0
}

// appendError returns wsfanout.ErrMoved for a conflict, and otherwise adds the topic to err.
func appendError(topic string, err error) error {
	code := codeOf(err)
	if errors.Is(err, wsfanout.ErrMoved) || code == jetstream.JSErrCodeStreamWrongLastSequence ||
		code == jetstream.JSErrCodeStreamWrongLastSequenceConstant { // from a replicated stream
		return wsfanout.ErrMoved
	}
	return fmt.Errorf("natsbroker: append to %q: %w", topic, err)
}

// publish stores one message, or several as an atomic batch, if after is the subject's last.
func (b *Broker) publish(ctx context.Context, store, topic string, ids []string, after uint64, data [][]byte) (*jetstream.PubAck, error) {
	if err := b.verify(ctx, false); err != nil {
		return nil, err
	}

	b.load.add(1)
	defer b.load.add(-1)
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > requestTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, requestTimeout)
		defer cancel()
	}

	subject := b.storeSubject(store, token(topic))
	batch := ""
	if len(ids) > 1 {
		batch = nuid.Next()
	}

	var m *nats.Msg
	for i, id := range ids {
		// Each message is sent in the next iteration, so that the last remains to be sent as the
		// request.
		if m != nil {
			if err := b.cfg.Conn.PublishMsg(m); err != nil {
				return nil, err
			}
		}

		sum := sha256.Sum256([]byte(topic + "\x00" + id))
		m = &nats.Msg{
			Subject: subject,
			Data:    data[i],
			Header: nats.Header{
				jetstream.MsgIDHeader: {base64.RawURLEncoding.EncodeToString(sum[:16])},
			},
		}
		if i == 0 {
			m.Header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(after, 10))
		}
		if len(ids) > 1 {
			m.Header.Set("Nats-Batch-Id", batch)
			m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
		}
	}

	if len(ids) > 1 {
		m.Header.Set("Nats-Batch-Commit", "1")
	}

	reply, err := b.requests.request(ctx, m)
	if errors.Is(err, nats.ErrNoResponders) {
		// The subject contains the store's ID, so no stream responds if the store was replaced.
		if s, err := b.info(ctx); err == nil && storeOf(&s.CachedInfo().Config) != store {
			return nil, wsfanout.ErrMoved
		}
	}
	if err != nil {
		return nil, err
	}

	ack, err := parseAck(reply.Data)
	if err != nil {
		return nil, err
	}
	if !ack.Duplicate {
		b.rollback.observe(storedMessage{Subject: subject, Seq: ack.Sequence, Data: m.Data})
	}

	// The connection may have buffered the request while the server restarted, which ends the store.
	if err := b.verify(ctx, false); err != nil {
		return nil, err
	}
	if b.state().store != store {
		return nil, wsfanout.ErrMoved
	}
	return ack, nil
}

// parseAck parses the stream's response to a message.
func parseAck(data []byte) (*jetstream.PubAck, error) {
	// The usual response is {"stream":"NAME","seq":NUMBER}.
	if rest, ok := bytes.CutPrefix(data, []byte(`{"stream":"`)); ok && data[len(data)-1] == '}' {
		_, rest, _ = bytes.Cut(rest[:len(rest)-1], []byte(`"`))
		if number, ok := bytes.CutPrefix(rest, []byte(`,"seq":`)); ok {
			if seq, err := strconv.ParseUint(string(number), 10, 64); err == nil && seq > 0 {
				return &jetstream.PubAck{Sequence: seq}, nil
			}
		}
	}

	var response struct {
		jetstream.PubAck
		Error *jetstream.APIError `json:"error"`
	}
	switch err := json.Unmarshal(data, &response); {
	case err != nil:
		return nil, err
	case response.Error != nil:
		return nil, response.Error
	case response.Sequence == 0:
		return nil, jetstream.ErrInvalidJSAck
	}
	return &response.PubAck, nil
}
