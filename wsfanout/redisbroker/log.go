package redisbroker

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/redis/go-redis/v9"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/hint"
)

//go:embed log.lua
var logSource string

// An operation is a kind of request. Those of log.lua are described there.
type operation struct {
	name   string
	script *redis.Script // nil for opSend
	stores bool          // Config.WaitReplicas applies
}

// A full server refuses only new messages. Hubs can still read, join and revoke.
var (
	evenIfFull = redis.NewScript("#!lua flags=allow-oom\n" + logSource)

	opSequence = &operation{"sequence", redis.NewScript("#!lua\n" + logSource), true}
	opAppend   = &operation{"append", evenIfFull, true}
	opRead     = &operation{"read", evenIfFull, false}
	opPeek     = &operation{"read", evenIfFull, false} // must not wait behind the read of a large log
	opLast     = &operation{"last", evenIfFull, false}
	opDoubt    = &operation{"doubt", evenIfFull, false}
	opTrim     = &operation{"trim", evenIfFull, false}
	opTrial    = &operation{"trial", evenIfFull, false}
	opSend     = &operation{}
	opProbe    = &operation{script: redis.NewScript(`#!lua flags=allow-oom
		for needed in string.gmatch('time,lindex K 0,lset K 0 0,rpush K 0,rpop K,llen K,lrange K 0 0,' ..
			'ltrim K 0 0,del K,pexpire K 0,set K 0,spublish K 0,ssubscribe K,sunsubscribe K', '[^,]+') do
			local words = {}
			for word in string.gmatch(needed, '%S+') do
				words[#words + 1] = word == 'K' and KEYS[1] or word
			end
			if not redis.acl_check_cmd(unpack(words)) then
				return redis.error_reply('NOPERM the ACL forbids ' .. table.concat(words, ' '))
			end
		end
		return {1}`)}
)

// epochLen is the length of an epoch, and of the origin before it in a position; see log.lua.
const epochLen = 20

// knownMark follows the position of an ID that the log already had; see push in log.lua.
const knownMark = "="

// hubTopics begins the topics that hubs use among themselves. A hub that cannot read its
// revocations there holds all delivery.
const hubTopics = "\x7fwsfanout."

var errReply = errors.New("unexpected reply")

// element returns an element of an array in a reply, or zero if it has none of that type.
func element[T any](reply any, i int) (v T, ok bool) {
	if array, _ := reply.([]any); i < len(array) {
		v, ok = array[i].(T)
	}
	return v, ok
}

// AppendNext implements wsfanout.Sequencer.
func (b *Broker) AppendNext(
	ctx context.Context, topic string, ids []string, data [][]byte, idTTL time.Duration,
) ([]wsfanout.Position, error) {
	key := b.servers.key(topic)
	n := len(ids)
	if len(data) != n || n == 0 {
		return nil, fmt.Errorf("redisbroker: append to %q: %d IDs for %d entries", topic, n, len(data))
	}

	// The keys and the arguments share one allocation. operations.sequence in log.lua has their
	// order.
	all := make([]any, 2*n+5)
	keys := all[:n+1]
	args := all[n+1:]
	keys[0] = key
	args[0] = n
	args[1] = max(1, idTTL.Milliseconds())
	limits := hint.LimitsOf(ctx)
	args[2] = limits.Age.Milliseconds()
	args[3] = limits.Bytes
	for i, id := range ids {
		keys[1+i] = key + ":" + id
		args[4+i] = data[i]
	}

	reply, err := b.requests.do(ctx, opSequence, keys, args...)
	text, _ := reply.(string)
	positions := parsePositions(text, b.Copies())
	if err == nil && len(positions) != n {
		err = errReply
	}
	if err != nil {
		return nil, fmt.Errorf("redisbroker: append to %q: %w", topic, err)
	}

	for i, p := range strings.Split(text, " ") {
		if strings.HasSuffix(p, knownMark) {
			hint.MarkRepeat(ctx, i)
		}
	}
	return positions, nil
}

// parsePositions parses the reply of opSequence. It leaves out what it cannot parse.
func parsePositions(text string, copies int) (all []wsfanout.Position) {
	for p := range strings.SplitSeq(text, " ") {
		p = strings.TrimSuffix(p, knownMark)
		if offset, err := strconv.ParseUint(p[min(len(p), 2*epochLen):], 10, 64); err == nil {
			all = append(all, wsfanout.Position{Epoch: p[epochLen : 2*epochLen], Offset: offset, Copies: copies})
		}
	}
	return all
}

// Append implements wsfanout.Broker.
func (b *Broker) Append(ctx context.Context, store, topic, id string, after uint64, data []byte) (wsfanout.Entry, bool, error) {
	key := b.servers.key(topic)
	reply, err := b.requests.do(ctx, opAppend, []any{key, key + ":" + id}, store, after, duplicateWindow.Milliseconds(), data)
	if err != nil {
		return wsfanout.Entry{}, false, fmt.Errorf("redisbroker: append to %q: %w", topic, err)
	}

	number, ok := element[int64](reply, 0)
	if !ok {
		return wsfanout.Entry{}, false, wsfanout.ErrMoved
	}
	first, again := element[string](reply, 1)
	if again {
		data = []byte(first)
	}
	return wsfanout.Entry{Number: uint64(number), Data: data}, again, nil
}

// Read implements wsfanout.Broker. It creates a log that does not exist, to give it an ID.
func (b *Broker) Read(ctx context.Context, topic string, after uint64) (wsfanout.Log, error) {
	if strings.HasPrefix(topic, hubTopics) {
		return b.read(ctx, opPeek, topic, after, 0)
	}
	return b.read(ctx, opRead, topic, after, hint.TakeSpan(ctx).Count)
}

// Last implements wsfanout.Broker.
func (b *Broker) Last(ctx context.Context, topic string) (wsfanout.Log, error) {
	span := hint.TakeSpan(ctx)
	return b.read(ctx, opLast, topic, max(span.From, 1)-1, span.Count)
}

// read carries out a reading operation. A count of 0 means no limit.
func (b *Broker) read(ctx context.Context, op *operation, topic string, after, count uint64) (wsfanout.Log, error) {
	reply, err := b.requests.do(ctx, op, []any{b.servers.key(topic)}, after, count)
	id, ok := element[string](reply, 0)
	if err == nil && !ok {
		err = errReply
	}
	if err != nil {
		return wsfanout.Log{}, fmt.Errorf("redisbroker: read %q: %w", topic, err)
	}

	base, _ := element[int64](reply, 1)
	last, _ := element[int64](reply, 2)
	entries, _ := element[[]any](reply, 3)
	previous, _ := element[string](reply, 4)
	reached, _ := element[int64](reply, 5)
	hint.SetLineage(ctx, previous, uint64(reached))

	l := wsfanout.Log{ID: id, Oldest: uint64(base) + 1, Newest: uint64(last)}
	first := max(after+1, l.Oldest)
	if op == opLast {
		first = l.Newest + 1 - uint64(len(entries))
	}
	for i, e := range entries {
		data, _ := e.(string)
		l.Entries = append(l.Entries, wsfanout.Entry{Number: first + uint64(i), Data: []byte(data)})
	}
	return l, nil
}

// Send implements wsfanout.Broker. It returns when the data is queued.
func (b *Broker) Send(ctx context.Context, topic string, data []byte) error {
	r := &request{keys: []any{b.servers.key(topic)}, args: []any{append([]byte("0 "), data...)}}
	if err := b.requests.enqueue(ctx, opSend, r); err != nil {
		return fmt.Errorf("redisbroker: send to %q: %w", topic, err)
	}
	return nil
}

// parseEntry parses a message of a channel: the entry's number, a space and its data.
func parseEntry(payload string) (wsfanout.Entry, bool) {
	text, data, ok := strings.Cut(payload, " ")
	number, err := strconv.ParseUint(text, 10, 64)
	// The data of an Entry is never modified, so it needs no copy.
	return wsfanout.Entry{Number: number, Data: unsafe.Slice(unsafe.StringData(data), len(data))}, ok && err == nil
}
