package connbudget

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/dialect"
)

func TestOnlyPlainArgumentsBecomeLiterals(t *testing.T) {
	const query = `SELECT ?, ?`
	c := &Conn{pool: Pool{Dialect: dialect.MySQL, Literals: true}}

	text, args := c.withLiterals(query, []any{"what?", uint64(1 << 63)})
	require.Equal(t, `SELECT 'what?', 9223372036854775808`, text)
	require.Empty(t, args)

	for _, unusual := range []any{`it's`, `a\`, "é", "\x00", "a\n", int64(-1), []byte("a"), nil} {
		text, args := c.withLiterals(query, []any{"a", unusual})
		require.Equal(t, query, text)
		require.Equal(t, []any{"a", unusual}, args)
	}

	c.pool.Literals = false
	text, _ = c.withLiterals(query, []any{"a", "b"})
	require.Equal(t, query, text)
}
