package redisbroker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzFormats(f *testing.F) {
	f.Add(strings.Repeat("e", 2*epochLen)+"7 x", uint64(7))
	f.Add("}:%7D", uint64(0))
	f.Fuzz(func(t *testing.T, text string, n uint64) {
		for _, p := range parsePositions(text, 1) {
			require.Len(t, p.Epoch, epochLen)
		}
		parseEntry(text)
		e, ok := parseEntry(fmt.Sprint(n, " ", text))
		require.True(t, ok && e.Number == n && string(e.Data) == text)
		require.Equal(t, 1, strings.Count(new(Config).key(text), "}"), "no log has the key of an ID")
	})
}
