package election

import (
	"slices"
	"time"
)

const maxHistory = 100

// history holds the latest changes of an Elector's state, oldest first.
type history []change

type change struct {
	State
	at time.Time
}

// add records s unless it equals the latest entry.
func (h *history) add(s State) {
	if n := len(*h); n > 0 && (*h)[n-1].State == s {
		return
	} else if n == maxHistory {
		*h = slices.Delete(*h, 0, 1)
	}
	*h = append(*h, change{s, time.Now()})
}
