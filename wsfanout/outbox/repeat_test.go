package outbox

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// A batch that was relayed but not recorded is relayed again. If the hubs have lost their memory
// of IDs in between, only the client can drop it.
func TestClientDropsAWholeBatchThatIsRelayedAgainAfterAGap(t *testing.T) {
	var client follow.Topic
	take := func(f frame.Server, want follow.Verdict) {
		got, err := client.Take(&f)
		require.NoError(t, err)
		require.Equal(t, want, got, "%s %s in %s", f.Type, f.ID, f.Epoch)
	}
	relay := func(epoch string, want follow.Verdict) {
		for i := range uint64(batchSize) {
			take(frame.Server{Type: frame.Message, Epoch: epoch, Offset: i + 1, ID: fmt.Sprint("row", i)}, want)
		}
	}

	take(frame.Server{Type: frame.Subscribed, Kind: frame.Fresh, Epoch: "1.A"}, follow.Deliver)
	relay("1.A", follow.Deliver)
	take(frame.Server{Type: frame.Gap, Reason: "epoch_changed", Epoch: "2.A"}, follow.Deliver)
	relay("2.A", follow.Duplicate)
}
