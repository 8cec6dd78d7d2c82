package election

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// pairView imitates the view of member a, in which b has a fate and a candidate tag.
type pairView struct {
	Membership
	fate, tag string
}

func (pairView) ID() string               { return "a" }
func (v pairView) Fate(string) string     { return v.fate }
func (v pairView) Tag(_, _ string) string { return v.tag }

func (v pairView) Alive() []string {
	if v.fate == "alive" {
		return []string{"a", "b"}
	}
	return []string{"a"}
}

func TestFollowerIsQuietOnlyIfItSaysSo(t *testing.T) {
	var f followers
	alive := pairView{fate: "alive"}
	require.True(t, f.allQuiet(pairView{}, 1), "alone")
	require.False(t, f.allQuiet(alive, 1), "silent")
	require.False(t, f.allQuiet(pairView{fate: "dead"}, 1), "perhaps behind a firewall")
	require.True(t, f.allQuiet(pairView{fate: "left"}, 1))
	require.True(t, f.allQuiet(pairView{fate: "alive", tag: "no"}, 1))

	f.record("b", 2, true)
	require.True(t, f.allQuiet(alive, 2))
	f.record("b", 2, false)
	f.record("b", 1, true)
	require.False(t, f.allQuiet(alive, 2), "restarted with Proven")
}
