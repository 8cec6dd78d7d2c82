package console

import (
	"time"

	"github.com/nines-go/nines/internal/part/stretch"
)

// timeouts limit how long a Handler waits for other nodes and for the database. Only tests change
// them.
type timeouts struct {
	query      time.Duration // for a query to other nodes
	silence    time.Duration // for a sign of life from a node during a command, and for forgetting
	sharedList time.Duration // for a list that one node reads, usually from the database
	jobRead    time.Duration
	save       time.Duration
	bundle     time.Duration
}

var defaultTimeouts = timeouts{
	query:      2 * time.Second,
	silence:    5 * time.Second,
	sharedList: 10 * time.Second,
	jobRead:    30 * time.Second,
	save:       20 * time.Second,
	bundle:     20 * time.Second,
}

type (
	stretchHook    = stretch.Hook
	stretchRequest = stretch.Request
)

// stretchTimeouts is for tests. The timeouts of the checks are variables of package readiness. A
// Config can be stretched too, because package ha does not hand out the Handler that it creates.
func (h *Handler) stretchTimeouts() {
	const t = stretch.Timeout
	h.timeouts = timeouts{t, t, t, t, t, t}
}
