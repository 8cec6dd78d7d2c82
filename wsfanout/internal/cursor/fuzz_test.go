package cursor_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

func FuzzPosition(f *testing.F) {
	for _, text := range []string{"2.B:7", ":0", "1.a%3Ab:1", "0.a:1", "1.%ff:01", "1.a"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := cursor.ParsePosition(text)
		if err != nil {
			return
		}
		require.NotRegexp(t, `[:,|]`, p.Epoch.String())
		again, err := cursor.ParsePosition(p.String())
		require.NoError(t, err)
		require.Equal(t, p, again)
	})
}
