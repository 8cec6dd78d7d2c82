package reqctx

import (
	"context"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

// These values imitate what a later Go release could make of context.valueCtx. After an obstacle,
// a socket borrows the context of its request, which reads no private field.
func TestChangedContextIsAnObstacle(t *testing.T) {
	const name = "context.valueCtx"
	obstacleOf := func(ctx any) string {
		_, obstacle := new(values).collect(name, reflect.Indirect(reflect.ValueOf(ctx)))
		return obstacle
	}
	type today struct {
		context.Context
		key, val any
	}
	require.Empty(t, obstacleOf(&today{t.Context(), 1, 2}))

	for change, ctx := range map[string]any{
		"renamed value":  &struct{ Context, key, value any }{t.Context(), 1, 2},
		"renamed parent": &struct{ parent, key, val any }{t.Context(), 1, 2},
		"other types":    &struct{ Context, key, val uintptr }{1, 1, 1},
		"no parent":      &today{nil, 1, 2},
		"no pointer":     today{t.Context(), 1, 2},
		"no struct":      map[any]any{},
	} {
		require.Equal(t, name, obstacleOf(ctx), change)
	}
}
