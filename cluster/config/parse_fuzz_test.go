package config

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzMemberTags(f *testing.F) {
	f.Add("7 node-a 0123abcd", "k1:AAAAAAAABBBBBBBB k2:CCCC")
	f.Add("0 - x", "k1")
	f.Add("-1 a", ": :")
	f.Fuzz(func(t *testing.T, hashTag, secretsTag string) {
		if v, hash, ok := parseHashTag(hashTag); ok {
			again, hashAgain, ok := parseHashTag(fmt.Sprintf("%d %s %s", v.Number, orDash(v.By), hash))
			require.True(t, ok)
			require.Equal(t, v, again)
			require.Equal(t, hash, hashAgain)
		}
		const own = "k1:AAAAAAAABBBBBBBB"
		places := [][]string{{"a"}, {"b"}}
		require.Empty(t, secretsDiffer(own, own+" "+secretsTag, places))
		if differ := secretsDiffer(own, secretsTag, places); len(differ) > 0 {
			require.True(t, strings.Contains(secretsTag, "k1:"), "only secrets under one key are compared")
			require.Subset(t, []string{"a", "b"}, differ)
		}
	})
}

// Normalizing a value without repeated keys must not change it, and checkDepth must agree with the
// parser.
func FuzzSyntax(f *testing.F) {
	f.Add(` {"a" : [1e999, "]\"", {}], "": {",": null}} `)
	f.Add(`{"a": {"b": 1}, "a": { }, "a": {"b": 1, "c": [[]]}}`)
	f.Fuzz(func(t *testing.T, text string) {
		if checkDepth([]byte(text), 0) != nil || !json.Valid([]byte(text)) {
			return
		}
		repeats := false
		var depth func(n jsonValue) int
		depth = func(n jsonValue) (deepest int) {
			require.True(t, json.Valid(n.raw), "%q", n.raw)
			for _, c := range n.children {
				deepest = max(deepest, depth(c))
			}
			if object, ok := tree(n.raw).(map[string]any); ok && len(object) < len(n.children) {
				repeats = true
			}
			if n.isObject() || n.raw[0] == '[' {
				deepest++
			}
			return deepest
		}
		root := parseJSON([]byte(text))
		levels := depth(root)
		require.NoError(t, checkDepth([]byte(text), maxDepth-levels))
		require.Equal(t, levels > 0, checkDepth([]byte(text), maxDepth-levels+1) != nil)
		out := normalized(root, anyType, "value").out
		require.True(t, json.Valid(out), "%q", out)
		if !repeats {
			require.Equal(t, tree([]byte(text)), tree(out))
		}
	})
}
