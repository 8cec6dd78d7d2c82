package sqllink

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

// Processes of different releases share the table, so these values must not change.
func TestFormat(t *testing.T) {
	addr := netip.MustParseAddrPort("10.0.0.1:8074")
	require.Equal(t, int64(-7619776734811437811), mailbox("shop", addr))
	require.Equal(t, "\x0110.0.0.1:8074", string(encodeOpening(addr)))
	require.Equal(t, "\x05\xac\x02\x01\x07\x02hi", string(frame{frameData, 7, []byte("hi")}.append(encodeHeader(flagUrgent|flagLast, 300))))
}

func FuzzRow(f *testing.F) {
	f.Add(frame{frameData, 7, []byte("hi")}.append(encodeHeader(flagUrgent, 300)))
	f.Add([]byte("\x00\x00\x01\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Add([]byte("\x01[100::1]:8074"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if from, err := parseOpening(row{seq: 2, data: data}); err == nil {
			require.True(t, from.IsValid())
		}
		m, err := parseMessage(data)
		if err != nil {
			return
		}
		b := encodeHeader(m.flags, m.ack)
		for _, f := range m.frames {
			b = f.append(b)
		}
		again, err := parseMessage(b)
		require.NoError(t, err)
		require.Equal(t, m, again)
	})
}
