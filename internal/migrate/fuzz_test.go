package migrate

import (
	"math/big"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzVersions(f *testing.F) {
	f.Add("0010", "9")
	f.Add("1.10", "1.9.1")
	f.Add("20240101120000000000001", "20240101120000000000002")
	dotted := regexp.MustCompile(`^\d+(\.\d+)*$`)
	f.Fuzz(func(t *testing.T, a, b string) {
		require.Equal(t, compareVersions(a, b), -compareVersions(b, a))
		if !dotted.MatchString(a) || !dotted.MatchString(b) {
			return
		}
		want := slices.CompareFunc(strings.Split(a, "."), strings.Split(b, "."), func(a, b string) int {
			x, _ := new(big.Int).SetString(a, 10)
			y, _ := new(big.Int).SetString(b, 10)
			return x.Cmp(y)
		})
		require.Equal(t, want, compareVersions(a, b))
	})
}

func FuzzFileName(f *testing.F) {
	for _, name := range []string{"0001_users", "2_scale-down", "V1.2__Up", ""} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		up, ups, upIsRollback := splitName(name + ".up.sql")
		down, downs, downIsRollback := splitName(name + ".down.sql")
		require.Equal(t, up, down, "the two files of a migration have one stem")
		require.Equal(t, ups+1, downs)
		require.True(t, downIsRollback && !upIsRollback)
	})
}
