package link

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
)

// The peer has seen these frames acknowledged, so they must be delivered.
func TestFramesThatArriveJustBeforeTheEndAreDelivered(t *testing.T) {
	rounds := 10_000
	if timing.Long() {
		rounds = 100_000
	}
	for range rounds {
		in := &inLane{wake: make(chan struct{}, 1)}
		end := make(chan struct{})
		go func() {
			in.add([]byte("frame"))
			close(end)
		}()
		list := in.swap(nil, end)
		require.Len(t, list, 1)
		list[0].free()
		require.Nil(t, in.swap(nil, end))
	}
}
