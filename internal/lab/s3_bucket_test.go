package lab

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBucketsAreMadeBesideAbandonedRequests(t *testing.T) {
	NeedAllEngines(t)
	s := SeaweedFS(t)
	ctx, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()
	others.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			ctx, cancel := context.WithTimeout(ctx, time.Duration(i%20)*200*time.Microsecond)
			_ = s.put(ctx, "/lab-probe/abandoned", "x")
			cancel()
		}
	})
	buckets := map[string]bool{}
	for range 200 {
		buckets[s.Bucket()] = true
	}
	require.Len(t, buckets, 200)
}
