package inbox

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestBatchKeepsOrderAndBytes adds messages of all kinds and sizes to a batch that is reused.
func TestBatchKeepsOrderAndBytes(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	bytes := rand.NewChaCha8([32]byte{1})
	var b batch
	credits := []*Credit{NewCredit(), NewCredit()}
	for range 20 {
		var want [][]byte
		var ids []uint64
		for range rnd.IntN(400) {
			p := make([]byte, rnd.IntN(300))
			switch rnd.IntN(40) {
			case 0:
				p = make([]byte, rnd.IntN(20<<10))
			case 1:
				p = make([]byte, 200<<10)
			}
			_, _ = bytes.Read(p)
			id := uint64(0)
			if rnd.IntN(10) == 0 {
				id = rnd.Uint64()
			}
			kept := slices.Clone(p)
			b.add(item{payload: kept, id: id, credit: credits[rnd.IntN(3)/2]}, rnd.IntN(10) == 0)
			want, ids = append(want, p), append(ids, id)
		}
		i := 0
		b.each(func(it *item) {
			require.Equal(t, len(want[i]), len(it.payload), i)
			require.Equal(t, string(want[i]), string(it.payload))
			require.Equal(t, ids[i], it.id)
			i++
		})
		require.Len(t, want, i)
		b.reset()
	}
}
