package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
)

func FuzzParseKey(f *testing.F) {
	f.Add("\uFEFF 47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		if key, err := cluster.ParseKey(text); err == nil {
			require.Len(t, key, cluster.KeySize)
			again, err := cluster.ParseKey(cluster.FormatKey(key))
			require.NoError(t, err)
			require.Equal(t, key, again)
		}
	})
}
