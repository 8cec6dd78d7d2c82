package store

import (
	"maps"
	"slices"
	"strings"
)

// caseOf returns an expression that has its own value for each ID in a column, so that rows with
// different values can share a statement. The values are expressions, and there must be some. The
// statement must exclude all other IDs.
func caseOf(column string, values map[int64]string) string {
	if all := distinct(slices.Collect(maps.Values(values))); len(all) == 1 {
		return all[0]
	}

	var cases strings.Builder
	for _, id := range idsIn(values) {
		cases.WriteString(` WHEN ` + number(id) + ` THEN ` + values[id])
	}
	return `CASE ` + column + cases.String() + ` END`
}

// idsIn returns the keys of a map in order.
func idsIn[V any](byID map[int64]V) []int64 { return slices.Sorted(maps.Keys(byID)) }
