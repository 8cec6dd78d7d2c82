package store

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzParseIDs(f *testing.F) {
	for _, column := range []string{"", "1,2,9223372036854775807", "1,,x,9223372036854775808"} {
		f.Add(column, int64(7))
	}
	f.Fuzz(func(t *testing.T, column string, id int64) {
		ids := ParseIDs(column)
		require.Equal(t, ids, ParseIDs(numbers(ids)))
		require.Equal(t, append(ids, id), ParseIDs(column+","+numbers([]int64{id})))
	})
}
