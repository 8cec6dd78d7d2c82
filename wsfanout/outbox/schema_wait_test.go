package outbox

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOpenKeepsHalfOfItsTimeFromAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.Equal(t, upgradeWait, waitForUpgrade(t.Context()))
		for left, want := range map[time.Duration]time.Duration{4 * time.Second: 2 * time.Second, time.Hour: upgradeWait} {
			ctx, cancel := context.WithTimeout(t.Context(), left)
			require.Equal(t, want, waitForUpgrade(ctx))
			cancel()
		}
	})
}
