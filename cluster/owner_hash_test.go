package cluster

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Nodes of all releases must agree on these values. Each lists the last digits of the IDs in the
// descending order of
//
//	printf %s "$id$key" | sha256sum
func TestOwnerHashNeverChanges(t *testing.T) {
	const prefix = "0194a000-0000-7000-8000-00000000000"
	ids := []string{prefix + "1", prefix + "2", prefix + "3", prefix + "4"}

	for key, want := range map[string]string{
		"":                           "1342",
		"0":                          "2413",
		"1":                          "1423",
		"2":                          "2341",
		"a":                          "4132",
		"büro":                       "2134",
		"mailbox7":                   "3412",
		"https://example.com/health": "3214",
		strings.Repeat("x", 1000):    "4123",
	} {
		var ranked []string
		remains := func(id string) bool { return !slices.Contains(ranked, id) }
		for range ids {
			ranked = append(ranked, highestHash(ids, key, remains))
		}
		require.Equal(t, want, strings.ReplaceAll(strings.Join(ranked, ""), prefix, ""), "key %.40q", key)
	}
}
