package console

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/nines-go/nines/cluster/config"
)

const (
	settingsTopic = "nines.console.settings"
	historyTopic  = "nines.console.history"
)

func (h *Handler) handleSettings(context.Context, string, struct{}) ([]config.Setting, error) {
	if h.cfg.Settings == nil {
		return nil, errors.New("this node shows no settings: set Config.Settings")
	}
	return h.localSettings(), nil
}

// localSettings returns this node's settings. It redacts anything that looks like a secret in those
// that are not marked as secret.
func (h *Handler) localSettings() []config.Setting {
	redact := h.redactor()
	list := h.cfg.Settings()
	for i := range list {
		if !list[i].Secret {
			list[i].Value = redact.text(list[i].Value)
			list[i].Override = redact.text(list[i].Override)
		}
	}
	return list
}

// serveSettings serves settings.json, which has the settings of all nodes with their sources.
func (h *Handler) serveSettings(w http.ResponseWriter, r *http.Request) {
	response := map[string]any{}

	// The form has the version. It is read before the values, so that an edit that is based on
	// outdated values is a conflict.
	if h.editor != nil {
		response["edit"] = h.editor.Form()
	}
	response["nodes"] = queryNodes[[]config.Setting](r.Context(), h, "", settingsTopic, struct{}{})
	sendJSON(w, response)
}

// historyEvent is one membership event as a node saw it.
type historyEvent struct {
	At    time.Time `json:"at"`
	Kind  string    `json:"kind"`
	ID    string    `json:"id"`
	Name  string    `json:"name"`
	Cause string    `json:"cause,omitempty"`
}

func (h *Handler) handleHistory(context.Context, string, struct{}) ([]historyEvent, error) {
	list := []historyEvent{}
	redact := h.redactor()
	for _, e := range h.cfg.Node.Events() {
		list = append(list, historyEvent{e.At, e.Kind, e.Member.ID, e.Member.Name, redact.text(e.Member.Cause)})
	}
	return list, nil
}

// serveHistory serves history.json, which has the recent events of every node.
func (h *Handler) serveHistory(w http.ResponseWriter, r *http.Request) {
	sendJSON(w, map[string]any{"nodes": queryNodes[[]historyEvent](r.Context(), h, "", historyTopic, struct{}{})})
}

func sendJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	_ = enc.Encode(v)
}
