package delivery

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// Subscribers leave between two batches of a broadcast, at times until only served ones remain.
func TestRemoveKeepsTheOtherSubscribersInPlace(t *testing.T) {
	const size = 5
	for served := range size + 1 {
		for leaving := range size {
			topic := &Topic{served: served}
			for range size {
				topic.add(&Subscriber{})
			}
			before := slices.Clone(topic.Subs)

			topic.remove(before[leaving])

			require.Len(t, topic.Subs, size-1)
			for i, s := range before {
				if i == leaving {
					continue
				}
				require.Equal(t, slices.Index(topic.Subs, s), s.index, "%d served, %d leaves", served, leaving)
				require.Equal(t, i < served, s.index < topic.served, "%d served, %d leaves", served, leaving)
			}
		}
	}
}
