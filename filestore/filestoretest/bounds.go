package filestoretest

import (
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

// listBounds compares listings with a model, for odd prefixes and starting points.
func listBounds(t *testing.T, s *filestore.Store) {
	all := []string{" x", "..x", ".ninesx", "ab-c", "ab.d/1", "ab/.e", "ab/fg/1", "ab/fg/2", "ab/h+ i", "ab0", "é"}
	for _, key := range all {
		put(t, s, key, "x")
	}

	check := func(prefix, after string) {
		for _, delimiter := range []string{"", "/"} {
			var want, got []string
			for _, key := range all {
				rest, ok := strings.CutPrefix(key, prefix)
				if delimiter != "" {
					rest = strings.SplitAfter(rest, "/")[0]
				}
				if ok && prefix+rest > after {
					want = append(want, prefix+rest)
				}
			}

			for o, err := range s.ListAfter(t.Context(), prefix, delimiter, after) {
				require.NoError(t, err, "prefix %q, after %q", prefix, after)
				got = append(got, o.Key)
			}
			require.Equal(t, slices.Compact(want), got,
				"prefix %q, delimiter %q, after %q", prefix, delimiter, after)
		}
	}

	for _, prefix := range []string{" ", ".", "..", ".nines", "ab/.", "\xc3"} {
		check(prefix, "")
	}
	for _, after := range append([]string{"ab", "ab/", "ab.d/", "ab/fg", "ab/fg/", "ab/g/h", "../", "\xff"}, all...) {
		for _, prefix := range []string{"", "ab/", "ab/f"} {
			check(prefix, after)
		}
	}
}

// extremeRanges checks ranges whose offset or end is near the limit of an int64.
func extremeRanges(t *testing.T, s *filestore.Store) {
	for _, text := range []string{"", "text"} {
		put(t, s, "k", text)
		for _, offset := range []int64{0, 2, math.MaxInt64} {
			for _, length := range []int64{4, math.MaxInt64 - 3, math.MaxInt64} {
				r, o, err := s.Get(t.Context(), "k", &filestore.GetOptions{Offset: offset, Length: length})
				require.NoError(t, err, "offset %d, length %d", offset, length)
				b, err := io.ReadAll(r)
				require.NoError(t, errors.Join(err, r.Close()))
				require.EqualValues(t, len(text), o.Size)
				require.Equal(t, text[min(offset, o.Size):], string(b))
			}
		}
	}
}

// appendAtZero checks that CheckAt accepts an empty object and no other.
func appendAtZero(t *testing.T, s *filestore.Store) {
	if !canAppend(t, s) {
		t.Skip("the store refuses Append")
	}

	put(t, s, "k", "")
	for _, want := range []error{nil, filestore.ErrPrecondition} {
		_, err := s.Append(t.Context(), "k", strings.NewReader("one"), &filestore.AppendOptions{CheckAt: true})
		require.ErrorIs(t, err, want)
	}
	require.Equal(t, "one", get(t, s, "k"))
}
