package frame_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"type":"done","ref":1,"data": [1] }`))
	f.Add([]byte(`{"type":"message","topic":",\"data\":","data":"/w==","base64":true}`))
	f.Add([]byte(`{"type":"hello","limits":{"frame":1},"users":["a"]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, data, err := frame.Decode(b)
		if err != nil {
			return
		}
		require.True(t, json.Valid(b))
		s.Data, s.Text, s.Base64 = nil, false, false
		written := frame.WithData(s, data)
		again, got, err := frame.Decode(written)
		require.NoError(t, err)
		clear(written)
		require.Equal(t, string(data), string(got), "the data is exact, and shares no memory with the frame")
		again.Data, again.Text, again.Base64 = nil, false, false
		require.Equal(t, frame.Marshal(s), frame.Marshal(again))
	})
}
