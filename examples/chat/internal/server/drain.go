package server

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/nines-go/nines/cluster/console"
)

// DrainCard is the card of package ha whose action "drain" takes a server out of service.
const DrainCard = "ha.App"

// redirectDrains passes a drain for the card "chat" to DrainCard, and then waits for the grace
// period in its argument. Release 0.2.0 needs this, because its command "chat drain" sends that.
func redirectDrains(page http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || routeName(r) != "action" {
			page.ServeHTTP(w, r)
			return
		}

		var read bytes.Buffer
		var action console.ActionRequest
		err := json.NewDecoder(io.TeeReader(io.LimitReader(r.Body, maxEdit), &read)).Decode(&action)
		body := io.MultiReader(&read, r.Body)
		var grace time.Duration
		if err == nil && action.Card == "chat" && action.Action == "drain" {
			action.Card = DrainCard
			text, _ := json.Marshal(action) // It has only strings.
			body = bytes.NewReader(text)
			grace, _ = time.ParseDuration(action.Arg) // The command has checked it.
		}

		r = r.Clone(r.Context())
		r.Body = io.NopCloser(body)
		page.ServeHTTP(w, r)
		sleep(r.Context(), grace) // The response ends only when the handler returns.
	})
}
