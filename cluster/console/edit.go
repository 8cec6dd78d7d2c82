package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/nines-go/nines/internal/part/inspect"
)

// editorOf returns the editor of the first configuration store among parts, or nil.
func editorOf(parts []any) inspect.Editor {
	for _, p := range partsOf[configStore](parts) {
		if editor := inspect.Of(p).Editor; editor != nil {
			return editor
		}
	}
	return nil
}

// serveSettingsChange previews or saves an inspect.Edit, and responds with its inspect.Outcome.
func (h *Handler) serveSettingsChange(w http.ResponseWriter, r *http.Request) {
	var body json.RawMessage
	if !h.readActionRequest(w, r, &body) {
		return
	}
	if h.editor == nil {
		http.Error(w, "console: editing is off: set Config.EditSettings", http.StatusForbidden)
		return
	}

	redact := h.redactor().text
	edit := inspect.Edit{Redact: redact}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&edit); err != nil || edit.Version == "" {
		http.Error(w, `console: the body is not an edit: send {"version": edit.version of settings.json, `+
			`"values": {name: JSON text}, "save": true or false}`, http.StatusBadRequest)
		return
	}

	// A viewer who leaves the page must not interrupt a save between two nodes.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), h.timeouts.save)
	defer cancel()
	var outcome inspect.Outcome
	err := h.safely("settings", func() (err error) {
		outcome, err = h.editor.Apply(ctx, edit)
		return err
	})

	var failure string
	if err != nil {
		failure = h.withNames(redact(err.Error()))
	}
	if edit.Save {
		var names []string
		for _, c := range outcome.Changes {
			names = append(names, c.Name)
		}
		h.log.Info("settings edited", "settings", names, "saved", outcome.Saved, "error", failure, "client", r.RemoteAddr)
	}

	switch {
	case errors.Is(err, inspect.ErrConflict):
		http.Error(w, "console: "+failure+": read them again, and repeat the edit", http.StatusConflict)
	case err != nil:
		http.Error(w, "console: "+failure, http.StatusUnprocessableEntity)
	default:
		outcome.Warning = h.withNames(redact(outcome.Warning))
		sendJSON(w, h.withMissed(outcome))
	}
}

// editResponse is the response of settingschange.
type editResponse struct {
	inspect.Outcome
	Missed map[string]string `json:"missed,omitempty"` // why a node was not reached, by ID
}

// withMissed adds the members that are down to an outcome, and names them in its warning.
func (h *Handler) withMissed(outcome inspect.Outcome) editResponse {
	response := editResponse{outcome, map[string]string{}}
	if len(outcome.Changes) == 0 {
		return response
	}

	var lines []string
	for _, status := range h.cfg.Node.Status().Members {
		if m := status.Member; isDown(m) {
			response.Missed[m.ID] = notReached(m)
			lines = append(lines, m.ID+": "+notReached(m))
		}
	}

	if len(lines) > 0 {
		missed := h.withNames(strings.Join(lines, "; ")) + ". A node that is missed takes the change when it returns."
		response.Warning = strings.TrimSpace(missed + " " + outcome.Warning)
	}
	return response
}

// withNames replaces the IDs of members in text with their names. Members that have the same name
// keep the end of their IDs.
func (h *Handler) withNames(text string) string {
	members := h.cfg.Node.Status().Members
	uses := map[string]int{}
	for _, status := range members {
		uses[status.Member.Name]++
	}

	for _, status := range members {
		m := status.Member
		name := cmp.Or(m.Name, m.ID)
		if m.Name != "" && uses[m.Name] > 1 {
			name += "#" + m.ID[max(len(m.ID)-4, 0):]
		}
		text = strings.ReplaceAll(text, m.ID, name)
	}
	return text
}
