package cache

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzDecodeOrder(f *testing.F) {
	f.Add(invalidation{keys: []string{"a", "", "\xff"}}.encode())
	f.Add([]byte{opKeys, 0xff})
	f.Add(invalidation{prefix: "a/\xff"}.encode())
	f.Add([]byte{opPrefix})
	f.Add(invalidation{keys: []string{"a"}, tags: true}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		o := decodeInvalidation(b)
		require.Equal(t, o, decodeInvalidation(o.encode()))
	})
}
