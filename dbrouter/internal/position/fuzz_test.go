package position_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter/internal/position"
)

func FuzzBinlog(f *testing.F) {
	f.Add("binlog.000012", "4", uint16(12), uint32(5))
	f.Add("a.b.67108863", "274877906943", uint16(1), uint32(0))
	f.Add("binlog.0", "-1", uint16(0), uint32(0))
	f.Fuzz(func(t *testing.T, file, offset string, number uint16, at uint32) {
		p, err := position.ParseBinlog("uuid", file, offset)
		if err != nil {
			return
		}
		requireRoundTrip(t, p)
		earlier, err := position.ParseBinlog("uuid", fmt.Sprintf("%s.%06d", file, int(number)+1), offset)
		require.NoError(t, err)
		later, err := position.ParseBinlog("uuid", fmt.Sprintf("%s.%06d", file, int(number)+2), strconv.Itoa(int(at)))
		require.NoError(t, err)
		require.True(t, later.Covers(earlier) && !earlier.Covers(later), "the file counts before the offset")
	})
}
