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
	n := len(*h)
	if n > 0 && (*h)[n-1].State == s {
		return
	}

	at := time.Now().Round(0)
	if n > 0 && !at.After((*h)[n-1].at) { // the time is a key, so it must be unique
		at = (*h)[n-1].at.Add(time.Nanosecond)
	}
	if n == maxHistory {
		*h = slices.Delete(*h, 0, 1)
	}
	*h = append(*h, change{s, at})
}
