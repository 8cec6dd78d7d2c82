package wsfanout

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAStartExplainsLeaderlessPartitionsOnlyForAWhile(t *testing.T) {
	var timer failoverTimer
	timer.observe(1024, time.Second)
	require.True(t, timer.starting(failoverTimeout))
	require.False(t, timer.starting(time.Second+failoverTimeout))

	timer.observe(0, 2*time.Second)
	timer.observe(1, 3*time.Second)
	require.False(t, timer.starting(3*time.Second), "this is a failover")
}
