package ha

import (
	"fmt"
	"net/http"

	"github.com/nines-go/nines/cluster/forward"
)

// Forwarder returns a forwarder, whose Serve method runs handler on the node that the caller names.
// Use it to reach a session, a connection or a task that lives in one process. Call it once for
// each name, on every node and before Serve. It returns an error with Options.NoLinks.
func (a *App) Forwarder(name string, handler http.Handler) (*forward.Forwarder, error) {
	var forwarder *forward.Forwarder
	err := a.setUp(fmt.Sprintf("Forwarder %.40q", name), func() (err error) {
		forwarder, err = forward.New(a.node, name, handler, a.log)
		if err == nil {
			a.parts = append(a.parts, forwarder.Part())
		}
		return err
	})
	return forwarder, err
}
