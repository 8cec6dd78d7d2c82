package link

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The peer has seen these frames acknowledged, so they must be delivered.
func TestFramesThatArriveJustBeforeTheEndAreDelivered(t *testing.T) {
	for range 100_000 {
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
