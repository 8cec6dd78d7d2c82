package relay

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

func FuzzRecord(f *testing.F) {
	f.Add([]byte("\x01\x02\x01a\x03\x00\x02iddata"))
	f.Add([]byte("\x01\x00\x00\x00\x00\x00"))
	f.Add([]byte("\x01\x02\xff\xff\xff\xff\x0f"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, floor, err := decode(b)
		if err != nil {
			return
		}
		require.Equal(t, r.Offset == 0, r.Kind == wire.Ephemeral)
		written := encode(r, floor)
		require.LessOrEqual(t, len(written), len(b))
		again, floorAgain, err := decode(written)
		require.NoError(t, err)
		require.Equal(t, r, again)
		require.Equal(t, floor, floorAgain)
	})
}

func FuzzSequenced(f *testing.F) {
	f.Add([]byte("epoch\xff\x02iddata"))
	f.Add([]byte("epoch"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeSequenced(Entry{Number: 7, Data: b}, "epoch"); err == nil {
			require.Equal(t, string(b[:len(r.Epoch.Node)]), r.Epoch.Node)
			require.Equal(t, r.Kind == wire.Gap, len(b) == len(r.Epoch.Node))
		}
	})
}
