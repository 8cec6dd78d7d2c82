package follow_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// In a script, each word is a gap with an optional reason, a wait of seven minutes, a number of
// other messages, or a message or fill of one ID with its data. A leading minus marks a duplicate.
func TestRepeats(t *testing.T) {
	for _, script := range []string{
		"message:a message:a",
		"gap message:a message:a",
		"message:a gap -message:a message:a",
		"message:a gap -message:a gap -message:a",
		"message:a gap -message:b",
		"message:a gap:ring_overrun message:a gap:slow message:a",
		"message:a gap:ring_overrun fill:b",
		"gap fill:a message:b",
		"message:a gap wait message:a",
		"message:a wait gap message:a",
		"message:a wait gap -fill:a -message:a",
		"message:a wait gap fill:b",
		"gap fill:a fill:a -message:a",
		"gap fill:a wait message:a",
		"message:a others:511 gap -message:a",
		"message:a others:512 gap message:a",
		"message:a gap others:511 -message:a",
		"message:a gap others:512 message:a",
		"others:700 message:a others:400 gap -message:a",
		"message:a gap:slow others:511 -fill:a",
		"gap others:700 fill:a others:511 -message:a",
		"gap fill:a others:512 message:a",
	} {
		t.Run(script, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var topic follow.Topic
				var offset uint64
				take := func(f frame.Server, want follow.Verdict) {
					if f.Type == frame.Message {
						offset++
					}
					f.Epoch, f.Offset = "1.A", offset
					got, err := topic.Take(&f)
					require.NoError(t, err)
					require.Equal(t, want, got, "%s %s at %d", f.Type, f.Data, offset)
				}
				take(frame.Server{Type: frame.Subscribed, Kind: frame.Fresh}, follow.Deliver)
				for word := range strings.FieldsSeq(script) {
					want := follow.Deliver
					word, duplicate := strings.CutPrefix(word, "-")
					if duplicate {
						want = follow.Duplicate
					}
					switch kind, data, _ := strings.Cut(word, ":"); kind {
					case "wait":
						time.Sleep(7 * time.Minute)
					case frame.Gap:
						take(frame.Server{Type: kind, Reason: data}, want)
					case "others":
						n, err := strconv.Atoi(data)
						require.NoError(t, err)
						for range n {
							take(frame.Server{Type: frame.Message, ID: fmt.Sprint(offset)}, want)
						}
					default:
						take(frame.Server{Type: kind, ID: "order", Data: []byte(data)}, want)
					}
				}
			})
		})
	}
}
