package hostaddr

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzRoutes(f *testing.F) {
	f.Add("eth0 00000000 0100000A 0003 0 0 100 00000000 0 0 0\nlo 00000000 0 0 0 0 0 00000000 0 0 0")
	f.Add("00 00 00 00 fe80 00000400 1 0 3 eth1\nshort")
	f.Fuzz(func(t *testing.T, table string) {
		for _, l := range []layout{layout4, layout6} {
			if name := l.defaultInterface(table); name != "" {
				require.Contains(t, strings.Fields(table), name)
				require.NotContains(t, []string{"lo", "*"}, name)
			}
		}
		require.Equal(t, "first", layout4.defaultInterface("first 0 0 0 0 0 0 0 0 0 0\n"+table))
	})
}
