package ratelimit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBucketRemembersItsLatestDebt(t *testing.T) {
	c := Limit{Key: "k", Max: 1, Interval: time.Hour, Burst: 5}.call(false)
	var m *memory
	request := func() *entry { return m.decide(c, 0, func() bool { return true }).entry }
	respond := func(e *entry, used time.Duration, resets uint64) {
		m.record(e, c, grant{tokens: 1, left: used * time.Hour}, true, resets)
	}
	allowedInAnOutage := func() (n int) {
		for m.decide(c, 0, func() bool { return false }).wait == 0 {
			n++
		}
		return n
	}

	t.Run("responses out of order", func(t *testing.T) {
		m = newMemory(1)
		first, second, third := request(), request(), request()
		respond(third, 3, 0)
		respond(first, 1, 0)
		respond(second, 2, 0)
		require.Equal(t, 2, allowedInAnOutage())
	})

	t.Run("another node has returned tokens", func(t *testing.T) {
		m = newMemory(1)
		first, second := request(), request()
		respond(first, 4, 0)
		m.abandon(second, c)
		respond(request(), 1, 0)
		require.Equal(t, 4, allowedInAnOutage())
	})

	t.Run("a reset between two requests", func(t *testing.T) {
		m = newMemory(1)
		first, second := request(), request()
		respond(first, 4, 0)
		respond(second, 1, 1)
		require.Equal(t, 4, allowedInAnOutage())
	})
}
