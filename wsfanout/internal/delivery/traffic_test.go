package delivery

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTopicRateIsMeasuredBetweenSamples(t *testing.T) {
	traffic := topicTraffic{messages: 1000}
	require.Zero(t, traffic.sample(time.Hour))
	traffic.messages += 40
	require.Zero(t, traffic.sample(time.Hour+time.Second))
	require.EqualValues(t, 10, traffic.sample(time.Hour+4*time.Second))
	require.EqualValues(t, 10, traffic.sample(time.Hour+5*time.Second))
	require.Zero(t, traffic.sample(time.Hour+8*time.Second))
}
