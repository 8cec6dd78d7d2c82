package api

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

var numberedVersion = regexp.MustCompile(`^[vV]?(\d+(?:\.\d+)*)(?:-(.+))?$`)

// isUpgrade reports whether the version next is newer than installed. Versions such as 1.10 and
// v2.0.0-rc.1 are ordered as in Semantic Versioning. Others, such as commit hashes, have no order,
// so any change counts as an upgrade.
func isUpgrade(installed, next string) bool {
	a := numberedVersion.FindStringSubmatch(installed)
	b := numberedVersion.FindStringSubmatch(next)
	if a == nil || b == nil {
		return installed != next
	}

	release := func(numbers string) []string { // 1.0.0 is 1
		parts := strings.Split(numbers, ".")
		for len(parts) > 1 && strings.Trim(parts[len(parts)-1], "0") == "" {
			parts = parts[:len(parts)-1]
		}
		return parts
	}
	if c := slices.CompareFunc(release(a[1]), release(b[1]), compareVersionParts); c != 0 {
		return c < 0
	}

	if a[2] == "" || b[2] == "" { // A release is newer than its pre-releases.
		return a[2] != ""
	}
	return slices.CompareFunc(strings.Split(a[2], "."), strings.Split(b[2], "."), compareVersionParts) < 0
}

// compareVersionParts orders numbers of any length by value, and before words.
func compareVersionParts(a, b string) int {
	isWord := func(s string) bool { return strings.Trim(s, "0123456789") != "" }
	switch {
	case isWord(a) && isWord(b):
		return strings.Compare(a, b)
	case isWord(a):
		return 1
	case isWord(b):
		return -1
	}

	a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
	return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}
