package delivery

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzEnvelope(f *testing.F) {
	rich := Envelope{ExceptUsers: []string{"ann", ""}, ExceptConns: []string{"c"}, ConflateKey: "k", Data: []byte("x")}
	f.Add(rich.Encode(0))
	f.Add([]byte{envPlain, 'x'})
	f.Add([]byte{envRich, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := DecodeEnvelope(b)
		if err != nil {
			return
		}
		require.True(t, bytes.HasSuffix(b, e.Data))
		require.LessOrEqual(t, len(e.Encode(0)), len(b))
		again, err := DecodeEnvelope(e.Encode(0))
		require.NoError(t, err)
		require.Equal(t, e, again)
	})
}
