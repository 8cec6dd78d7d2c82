package inbox

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAcquireFailsOnlyWhenItMustWait(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(io.EOF)
	c := NewCredit()
	require.NoError(t, c.Acquire(ctx, creditBytes))
	require.ErrorIs(t, c.Acquire(ctx, 1), io.EOF)
	c.release(1)
	require.True(t, c.TryAcquire(1))
	require.False(t, c.TryAcquire(1))
}
