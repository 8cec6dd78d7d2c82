package natsbroker_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/timing"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/natsbroker"
)

// logOf returns the end of the topic "room" once its store is not the former one.
func logOf(t *testing.T, b *natsbroker.Broker, former string) (l wsfanout.Log) {
	t.Helper()
	timing.Eventually(t, func() bool {
		var err error
		l, err = b.Last(timing.Context(t), "room")
		return err == nil && l.ID != former
	})
	return l
}

// appendA appends the ID "a" to the topic "room" of an empty store.
func appendA(ctx context.Context, b *natsbroker.Broker, store string) (wsfanout.Entry, bool, error) {
	return b.Append(ctx, store, "room", "a", 0, []byte("data"))
}

func TestIDOfAFormerStoreIsAppendedOnceMore(t *testing.T) {
	t.Parallel()
	dir, port := t.TempDir(), freePort(t)
	s := serve(t, dir, port, true)
	b := open(t, natsbroker.Config{Conn: connect(t, s)})
	former := logOf(t, b, "").ID
	_, _, err := appendA(timing.Context(t), b, former)
	require.NoError(t, err)

	s.Shutdown()
	s.WaitForShutdown()
	serve(t, dir, port, true)
	store := logOf(t, b, former).ID

	want := wsfanout.Entry{Number: 2, Data: []byte("data")}
	e, again, err := appendA(timing.Context(t), b, store)
	require.NoError(t, err)
	require.Equal(t, want, e)
	require.False(t, again)

	e, again, err = b.Append(timing.Context(t), store, "room", "a", e.Number, []byte("other"))
	require.NoError(t, err)
	require.Equal(t, want, e)
	require.True(t, again)
	require.Equal(t, []wsfanout.Entry{want}, logOf(t, b, former).Entries)
}

// appendAll appends IDs to the topic "room" as a hub does, and returns the number of batches.
func appendAll(t *testing.T, b *natsbroker.Broker, store string, ids []string) (batches int) {
	t.Helper()
	var after uint64
	if l := logOf(t, b, ""); len(l.Entries) > 0 {
		after = l.Entries[0].Number
	}

	for len(ids) > 0 {
		data := slices.Repeat([][]byte{[]byte("data")}, len(ids))
		n, last, err := b.AppendBatch(timing.Context(t), store, "room", ids, after, data)
		require.NoError(t, err)
		if n > 0 {
			batches++
			ids, after = ids[n:], last
			continue
		}

		e, again, err := b.Append(timing.Context(t), store, "room", ids[0], after, data[0])
		require.NoError(t, err)
		require.False(t, again)
		ids, after = ids[1:], e.Number
	}
	return batches
}

func TestRepeatsOfAFormerStoreTakeFewRequestsEach(t *testing.T) {
	t.Parallel()
	const repeated = 64
	var ids []string
	for i := range 2 * repeated {
		ids = append(ids, fmt.Sprint(i))
	}

	dir, port := t.TempDir(), freePort(t)
	s := serve(t, dir, port, true)
	nc := connect(t, s)
	b := open(t, natsbroker.Config{Conn: nc})
	former := logOf(t, b, "").ID
	appendAll(t, b, former, ids[:repeated])

	s.Shutdown()
	s.WaitForShutdown()
	serve(t, dir, port, true)
	store := logOf(t, b, former).ID

	sent := nc.Stats().OutMsgs
	require.Equal(t, 1, appendAll(t, b, store, ids), "the new IDs form a batch again")
	require.Less(t, nc.Stats().OutMsgs-sent, uint64(12*repeated))
}

// A pausingContext calls pause when its deadline is read, as an append does just before it sends.
type pausingContext struct {
	context.Context
	pause func()
}

func (c pausingContext) Deadline() (time.Time, bool) {
	c.pause()
	return c.Context.Deadline()
}

// The connection buffers the append, and the new server stores it before any hub renews the store.
func TestAppendThatSpansARestartIsNotAcknowledgedInTheFormerStore(t *testing.T) {
	t.Parallel()
	dir, port := t.TempDir(), freePort(t)
	s := serve(t, dir, port, true)
	nc := connect(t, s)
	b := open(t, natsbroker.Config{Conn: nc})
	former := logOf(t, b, "").ID

	paused, resume := make(chan struct{}), make(chan struct{})
	ctx := pausingContext{t.Context(), sync.OnceFunc(func() { close(paused); <-resume })}
	result := make(chan error, 1)
	go func() {
		_, _, err := appendA(ctx, b, former)
		result <- err
	}()

	<-paused
	s.Shutdown()
	s.WaitForShutdown()
	timing.Eventually(t, nc.IsReconnecting)
	close(resume)
	serve(t, dir, port, true)
	require.Error(t, <-result)

	_, again, err := appendA(timing.Context(t), b, logOf(t, b, former).ID)
	require.NoError(t, err)
	require.False(t, again)
}
