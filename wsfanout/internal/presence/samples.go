package presence

import (
	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// samples holds one topic of each partition that has been used. While the view is stable, leaders
// change only for whole partitions, so these topics show every change.
type samples map[int]sample

type sample struct {
	topic string
	term  cursor.Term
}

func (s samples) add(topic string) {
	if p := home.PartitionOf(topic, wire.Partitions); s[p].topic == "" {
		s[p] = sample{topic: topic}
	}
}

// refresh reports whether a leader has changed since the last call.
func (s samples) refresh(leader func(topic string) cursor.Term) (changed bool) {
	for p, old := range s {
		if term := leader(old.topic); term != old.term {
			s[p] = sample{old.topic, term}
			changed = true
		}
	}
	return changed
}
