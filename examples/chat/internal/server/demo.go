package server

import (
	"net/http"

	"github.com/nines-go/nines/examples/chat/internal/api"
)

// demoState is the response to the demo's supervisor. It is served only with Options.Demo.
type demoState struct {
	ID      string            `json:"id"`
	Name    string            `json:"name"`
	Leader  string            `json:"leader"` // node ID; empty while unknown
	Term    uint64            `json:"term"`
	Leading bool              `json:"leading"`
	Alive   []string          `json:"alive"`
	Settled bool              `json:"settled"`
	Unready string            `json:"unready"` // why it takes no work; checked only when Settled
	Home    map[string]string `json:"home"`    // topic → node ID, for each ?topic=
}

func (s *Server) demoState(w http.ResponseWriter, r *http.Request) {
	lead := s.lead.State()
	state := demoState{
		ID:      s.node.ID(),
		Name:    s.nodeName(),
		Leader:  lead.LeaderID,
		Term:    lead.Term,
		Leading: lead.Leading,
		Alive:   s.node.Alive(),
		Settled: s.hub.Stats().Settled,
		Home:    map[string]string{},
	}
	if state.Settled {
		if err := s.failure(r.Context()); err != nil {
			state.Unready = err.Error()
		}
	}
	for _, topic := range r.URL.Query()["topic"] {
		state.Home[topic] = s.hub.Home(topic)
	}

	w.Header().Set("Cache-Control", "no-store")
	api.Reply(w, http.StatusOK, state)
}
