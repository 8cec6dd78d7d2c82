package cache

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzDecodeOrder(f *testing.F) {
	f.Add(order{keys: []string{"a", "", "\xff"}}.encode())
	f.Add([]byte{orderKeys, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		o := decodeOrder(b)
		require.Equal(t, o, decodeOrder(o.encode()))
	})
}
