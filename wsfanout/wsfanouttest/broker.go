package wsfanouttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout"
)

var errBroken = errors.New("wsfanouttest: the broker is unreachable")

// Broker is a wsfanout.Broker in memory, for hubs of one test. It is safe for concurrent use.
type Broker struct {
	mu     sync.Mutex
	all    []brokerEntry
	newest uint64
	oldest uint64
	follow map[*follower]string
	broken bool
}

type brokerEntry struct {
	wsfanout.Entry
	topic, id string
}

// A follower has its own queue, so that a slow one delays no other.
type follower struct {
	fn     func(wsfanout.Entry)
	onLoss func()
	mu     sync.Mutex
	queue  []wsfanout.Entry
	busy   bool
}

// push queues an entry, and starts a goroutine to deliver it unless one is running.
func (f *follower) push(e wsfanout.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queue = append(f.queue, e)
	if !f.busy {
		f.busy = true
		go f.deliver() // It returns when the queue is empty.
	}
}

func (f *follower) deliver() {
	for {
		f.mu.Lock()
		if len(f.queue) == 0 {
			f.busy = false
			f.mu.Unlock()
			return
		}

		e := f.queue[0]
		f.queue = f.queue[1:]
		f.mu.Unlock()
		f.fn(e)
	}
}

// NewBroker returns an empty Broker.
func NewBroker() *Broker { return &Broker{oldest: 1, follow: map[*follower]string{}} }

// Break makes every call fail until Mend.
func (b *Broker) Break() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.broken = true
}

// Mend undoes Break and tells the followers that they may have missed entries.
func (b *Broker) Mend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.broken = false
	for f := range b.follow {
		go f.onLoss()
	}
}

// Forget drops all entries but the newest n.
func (b *Broker) Forget(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if k := len(b.all) - n; k > 0 {
		b.oldest = b.all[k-1].Number + 1
		b.all = slices.Clone(b.all[k:])
	}
}

// Follow implements wsfanout.Broker.
func (b *Broker) Follow(_ context.Context, topic string, fn func(wsfanout.Entry), onLoss func()) (func(), error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.broken {
		return nil, errBroken
	}

	f := &follower{fn: fn, onLoss: onLoss}
	b.follow[f] = topic
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.follow, f)
	}, nil
}

// Read implements wsfanout.Broker.
func (b *Broker) Read(_ context.Context, topic string, after uint64) (wsfanout.Log, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.broken {
		return wsfanout.Log{}, errBroken
	}

	l := wsfanout.Log{ID: "memory", Oldest: b.oldest, Newest: b.newest}
	for _, e := range b.all {
		if e.topic == topic && e.Number > after {
			l.Entries = append(l.Entries, e.Entry)
		}
	}
	return l, nil
}

// Last implements wsfanout.Broker.
func (b *Broker) Last(ctx context.Context, topic string) (wsfanout.Log, error) {
	l, err := b.Read(ctx, topic, 0)
	l.Entries = l.Entries[max(0, len(l.Entries)-1):]
	return l, err
}

// Append implements wsfanout.Broker.
func (b *Broker) Append(_ context.Context, store, topic, id string, after uint64, data []byte) (wsfanout.Entry, bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.broken {
		return wsfanout.Entry{}, false, errBroken
	}
	if store != "memory" {
		return wsfanout.Entry{}, false, wsfanout.ErrMoved
	}

	last := uint64(0)
	for _, e := range b.all {
		if e.topic != topic {
			continue
		}
		if e.id == id {
			return e.Entry, true, nil
		}
		last = e.Number
	}
	if last != after {
		return wsfanout.Entry{}, false, wsfanout.ErrMoved
	}

	b.newest++
	e := wsfanout.Entry{Number: b.newest, Data: slices.Clone(data)}
	b.all = append(b.all, brokerEntry{e, topic, id})
	b.fanOut(topic, e)
	return e, false, nil
}

// Send implements wsfanout.Broker.
func (b *Broker) Send(_ context.Context, topic string, data []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.broken {
		return errBroken
	}
	b.fanOut(topic, wsfanout.Entry{Data: slices.Clone(data)})
	return nil
}

// fanOut passes an entry to the topic's followers. The caller holds b.mu.
func (b *Broker) fanOut(topic string, e wsfanout.Entry) {
	for f, t := range b.follow {
		if t == topic {
			f.push(e)
		}
	}
}

// Copies returns 1.
func (b *Broker) Copies() int { return 1 }

// MaxData returns 2 MiB.
func (b *Broker) MaxData() int { return 2 << 20 }

// RunBroker is the conformance suite of wsfanout.Broker. open must return an empty broker.
func RunBroker(t *testing.T, open func(t *testing.T) wsfanout.Broker) {
	ctx := t.Context()
	appendTo := func(t *testing.T, b wsfanout.Broker, topic, id string, after uint64) uint64 {
		l, err := b.Last(ctx, topic)
		require.NoError(t, err)
		e, again, err := b.Append(ctx, l.ID, topic, id, after, []byte(topic+id))
		require.NoError(t, err)
		require.False(t, again)
		require.Greater(t, e.Number, after)
		return e.Number
	}

	t.Run("log", func(t *testing.T) {
		b := open(t)
		l, err := b.Read(ctx, "a", 0)
		require.NoError(t, err)
		require.Empty(t, l.Entries)
		require.NotEmpty(t, l.ID)
		require.Equal(t, uint64(1), l.Oldest)
		require.Zero(t, l.Newest)

		one := appendTo(t, b, "a", "1", 0)
		other := appendTo(t, b, "b c.*>é", "1", 0)
		two := appendTo(t, b, "a", "2", one)
		l, err = b.Read(ctx, "a", 0)
		require.NoError(t, err)
		require.Equal(t, []wsfanout.Entry{{Number: one, Data: []byte("a1")}, {Number: two, Data: []byte("a2")}}, l.Entries)
		require.Equal(t, two, l.Newest)

		l, err = b.Read(ctx, "a", one)
		require.NoError(t, err)
		require.Equal(t, []wsfanout.Entry{{Number: two, Data: []byte("a2")}}, l.Entries)
		l, err = b.Read(ctx, "a", two)
		require.NoError(t, err)
		require.Empty(t, l.Entries)

		l, err = b.Last(ctx, "b c.*>é")
		require.NoError(t, err)
		require.Equal(t, []wsfanout.Entry{{Number: other, Data: []byte("b c.*>é1")}}, l.Entries)
		l, err = b.Last(ctx, "nothing")
		require.NoError(t, err)
		require.Empty(t, l.Entries)
	})

	t.Run("moved and again", func(t *testing.T) {
		b := open(t)
		one := appendTo(t, b, "a", "1", 0)
		l, err := b.Last(ctx, "a")
		require.NoError(t, err)

		for why, try := range map[string]struct {
			store, topic string
			after        uint64
		}{"not empty": {l.ID, "a", 0}, "the last of another topic": {l.ID, "b", one}, "another store": {l.ID + "x", "a", one}} {
			_, _, err = b.Append(ctx, try.store, try.topic, "2", try.after, []byte("x"))
			require.ErrorIs(t, err, wsfanout.ErrMoved, why)
		}

		two := appendTo(t, b, "a", "2", one)
		for _, after := range []uint64{0, one, two} {
			e, again, err := b.Append(ctx, l.ID, "a", "1", after, []byte("other"))
			if err == nil {
				require.True(t, again)
				require.Equal(t, wsfanout.Entry{Number: one, Data: []byte("a1")}, e)
			} else {
				require.ErrorIs(t, err, wsfanout.ErrMoved)
				require.NotEqual(t, two, after, "behind the last one the ID decides")
			}
		}

		appendTo(t, b, "b", "1", 0) // The same ID in another topic is no duplicate.
	})

	t.Run("batch", func(t *testing.T) {
		b := open(t)
		batcher, ok := b.(wsfanout.BatchAppender)
		if !ok {
			return // the interface is optional
		}

		one := appendTo(t, b, "a", "known", 0)
		l, err := b.Last(ctx, "a")
		require.NoError(t, err)
		var ids []string
		var data [][]byte
		for i := range 20 {
			ids = append(ids, fmt.Sprint(i))
			data = append(data, fmt.Append(nil, i))
		}

		n, _, err := batcher.AppendBatch(ctx, l.ID, "a", ids, 0, data)
		require.Zero(t, n, "the log is not empty")
		if err != nil {
			require.ErrorIs(t, err, wsfanout.ErrMoved)
		}

		ids[15] = "known"
		n, last, err := batcher.AppendBatch(ctx, l.ID, "a", ids, one, data)
		require.NoError(t, err)
		require.LessOrEqual(t, n, 15, "a batch stops before a duplicate")
		l, err = b.Read(ctx, "a", one)
		require.NoError(t, err)
		require.Len(t, l.Entries, n)
		for i, e := range l.Entries {
			require.Equal(t, data[i], e.Data)
		}

		if n > 0 {
			require.Equal(t, l.Entries[n-1].Number, last)
			_, again, err := b.Append(ctx, l.ID, "a", ids[n-1], last, data[n-1])
			require.NoError(t, err)
			require.True(t, again, "the IDs of a batch are remembered")
		}
	})

	t.Run("sequence", func(t *testing.T) {
		b := open(t)
		s, ok := b.(wsfanout.Sequencer)
		if !ok {
			return // the interface is optional
		}

		empty, err := b.Last(ctx, "a")
		require.NoError(t, err)
		appendTo(t, b, "b", "1", 0)

		var offsets []uint64
		for _, ids := range [][]string{{"1", "2", "1"}, {"2", "3", "1"}} {
			all, err := s.AppendNext(ctx, "a", ids, [][]byte{[]byte("x"), []byte("\xff\x00"), nil}, time.Hour)
			require.NoError(t, err)
			for _, at := range all {
				require.Equal(t, empty.ID, at.Epoch)
				offsets = append(offsets, at.Offset)
			}
		}
		require.Equal(t, []uint64{1, 2, 1, 2, 3, 1}, offsets)

		l, err := b.Read(ctx, "a", 1)
		require.NoError(t, err)
		data := []byte(l.ID + "\xff\x00")
		require.Equal(t, []wsfanout.Entry{{Number: 2, Data: data}, {Number: 3, Data: data}}, l.Entries)
	})

	t.Run("one winner", func(t *testing.T) {
		b := open(t)
		const writers, each = 4, 25
		var all sync.WaitGroup
		for w := range writers {
			all.Go(func() {
				for i := 0; i < each; {
					l, err := b.Last(ctx, "a")
					last := uint64(0)
					if err == nil && len(l.Entries) > 0 {
						last = l.Entries[0].Number
					}
					if err == nil {
						_, _, err = b.Append(ctx, l.ID, "a", fmt.Sprint(w, i), last, []byte("x"))
					}
					if err == nil {
						i++
					} else if !errors.Is(err, wsfanout.ErrMoved) {
						t.Error(err)
						return
					}
				}
			})
		}

		all.Wait()
		l, err := b.Read(ctx, "a", 0)
		require.NoError(t, err)
		require.Len(t, l.Entries, writers*each)
	})

	t.Run("follow", func(t *testing.T) {
		b := open(t)
		got := make(chan wsfanout.Entry, 100)
		stop, err := b.Follow(ctx, "a", func(e wsfanout.Entry) { got <- e }, func() {})
		require.NoError(t, err)

		last := uint64(0)
		appendTo(t, b, "b", "1", 0)
		for i := range 20 {
			last = appendTo(t, b, "a", fmt.Sprint(i), last)
		}
		require.NoError(t, b.Send(ctx, "a", []byte("fleeting")))
		require.NoError(t, b.Send(ctx, "b", []byte("not here")))

		next := func() wsfanout.Entry {
			select {
			case e := <-got:
				return e
			case <-time.After(Patience):
				t.Fatal("nothing was delivered")
				return wsfanout.Entry{}
			}
		}

		before := uint64(0)
		fleeting := 0
		for i := range 21 {
			e := next()
			if e.Number == 0 {
				require.Equal(t, "fleeting", string(e.Data))
				fleeting++
				continue
			}
			require.Greater(t, e.Number, before)
			require.Equal(t, fmt.Sprint("a", i-fleeting), string(e.Data))
			before = e.Number
		}
		require.Equal(t, 1, fleeting)
		stop()
	})
}
