package readiness

import (
	"fmt"
	"net/http"
	"path"
)

// Handler serves /livez, /readyz and /healthz below any prefix.
type Handler struct {
	Monitor *Monitor
	// Describe returns the function that turns an error's message into the text for this request,
	// or nil if the request may not see messages.
	Describe func(*http.Request) func(string) string
}

func (h Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	switch path.Base(r.URL.Path) {
	case "livez":
		fmt.Fprintln(w, "ok")
	case "readyz":
		h.serveReady(w, r, false)
	case "healthz":
		h.serveReady(w, r, r.URL.Query().Has("verbose"))
	default:
		http.NotFound(w, r)
	}
}

// serveReady responds with the readiness of the node. It lists the failed checks of a node that is
// not ready, or with verbose all checks of any node.
func (h Handler) serveReady(w http.ResponseWriter, r *http.Request, verbose bool) {
	run := h.Monitor.Probe
	if verbose {
		run = h.Monitor.Examine
	}
	results, ready := run(r.Context())

	if !ready {
		w.Header().Set("Retry-After", "2")
		w.WriteHeader(http.StatusServiceUnavailable)
	} else if !verbose {
		fmt.Fprintln(w, "ok")
		return
	}

	describe := h.Describe(r)
	for _, result := range results {
		text := "warning"
		switch {
		case !verbose && !result.Failed():
			continue
		case result.Err == nil:
			text = "ok"
		case describe != nil && result.Err.Error() != "":
			text = describe(result.Err.Error())
		case result.Failed():
			text = "failed"
		}
		fmt.Fprintln(w, result.Line(text))
	}
}
