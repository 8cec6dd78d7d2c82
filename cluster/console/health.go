package console

import (
	"net/http"

	"github.com/nines-go/nines/internal/readiness"
)

// Health returns a handler for probes, which can be mounted at any prefix:
//
//	/livez    200 while the process responds
//	/readyz   200 if Ready returns nil, otherwise 503 with the failed checks
//	/healthz  the same; with ?verbose it lists the result of every check
//
// It needs no authorization. Error messages, which can name hosts and settings, are shown only to
// requests that Config.AuthorizeHealth admits; others read "warning" or "failed".
func (h *Handler) Health() http.Handler {
	return readiness.Handler{
		Monitor: h.monitor,
		Describe: func(r *http.Request) func(string) string {
			if h.authorize(h.cfg.AuthorizeHealth, r) != nil {
				return nil
			}
			return h.redactor().text
		},
	}
}
