package faultnet_test

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/faultnet"
)

func TestBlackHoleNeitherAcceptsNorRefuses(t *testing.T) {
	hole, err := faultnet.NewBlackHole()
	require.NoError(t, err)
	defer hole.Close()

	_, err = net.DialTimeout("tcp", hole.Addr(), 100*time.Millisecond)
	require.ErrorContains(t, err, "i/o timeout")
}
