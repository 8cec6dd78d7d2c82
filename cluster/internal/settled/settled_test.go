package settled

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
)

func TestWaitEndsIfTheNodeIsShutDownBeforeItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := cluster.New(clustertest.New(1).Config("a"))
		require.NoError(t, err)
		require.NoError(t, n.Drain(t.Context()))
		ended := make(chan error)
		go func() { ended <- Wait(t.Context(), n) }()
		synctest.Wait()
		require.NoError(t, n.Shutdown(t.Context()))
		require.ErrorIs(t, <-ended, cluster.ErrClosed)
	})
}
