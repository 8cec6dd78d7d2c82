package bus

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/relay"
)

type collector struct {
	Handler
	got []string
}

func (c *collector) Reset(string)                     {}
func (c *collector) Receive(_ string, message []byte) { c.got = append(c.got, string(message)) }

// FuzzStream receives arbitrary parts of a stream, and then all of it.
func FuzzStream(f *testing.F) {
	f.Add("one\n\ntwo\nthree", []byte{0, 2, 9, 3, 1, 7, 0, 2})
	f.Add(`{"from":"b","offset":5}`, []byte{})
	f.Fuzz(func(t *testing.T, text string, cuts []byte) {
		New(Config{Handler: &collector{}}).inbox.receive(relay.Entry{Data: []byte(text)})
		c, data := &collector{got: []string{}}, []byte(text+"\n")
		b := New(Config{Handler: c})
		send := func(from, n int) {
			k := packet{From: "a", Offset: int64(from), Data: data[from:min(len(data), from+n)]}
			b.inbox.receive(relay.Entry{Data: encode(k)})
		}
		for ; len(cuts) > 1; cuts = cuts[2:] {
			send(int(cuts[0])%len(data), int(cuts[1]))
		}
		send(0, len(data))
		require.Equal(t, slices.DeleteFunc(strings.Split(text, "\n"), func(s string) bool { return s == "" }), c.got)
	})
}
