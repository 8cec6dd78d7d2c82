package api

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyANewerVersionIsAnUpgrade(t *testing.T) {
	ascending := strings.Fields(`0 0.9 1.0.0-2 1.0.0-rc 1.0.0-rc.2 1.0.0-rc.10 1.0.0 v1.0.1 1.9 1.10 2
		2026-01-09 2026-01-10 99999999999999999999`)
	for i, installed := range ascending {
		for j, next := range ascending {
			require.Equal(t, i < j, isUpgrade(installed, next), "%s to %s", installed, next)
		}
	}
	require.False(t, isUpgrade("1", "v01.0.0"))
	require.False(t, isUpgrade("f3a9c", "f3a9c"))
	require.True(t, isUpgrade("f3a9c", "0b7e1"))
}

func FuzzIsUpgrade(f *testing.F) {
	f.Add("1.0.0-rc.1", "v1.00")
	f.Fuzz(func(t *testing.T, a, b string) {
		require.False(t, isUpgrade(a, a))
		if numberedVersion.MatchString(a) && numberedVersion.MatchString(b) {
			require.False(t, isUpgrade(a, b) && isUpgrade(b, a))
		}
	})
}
