package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
)

// ActionRequest selects an action to run. It is the body of POST action.
type ActionRequest struct {
	Card   string `json:"card"`
	Action string `json:"action"`
	Arg    string `json:"arg"`
	// Node is the ID of the node that runs the action, or "" for the node that receives the
	// request. An action with Every runs on all nodes.
	Node string `json:"node"`
}

// serveAction runs an action and answers {"results": {node ID: error or ""}}.
func (h *Handler) serveAction(w http.ResponseWriter, r *http.Request) {
	var p ActionRequest
	if !h.accept(w, r, &p) {
		return
	}
	a, err := h.find(p)
	if err != nil {
		http.Error(w, "console: "+err.Error(), http.StatusNotFound)
		return
	}
	h.log.Info("action", "card", p.Card, "action", p.Action, "node", p.Node, "every", a.Every, "client", r.RemoteAddr)
	sendJSON(w, map[string]any{"results": h.run(r.Context(), a, p)})
}

// serveForget takes a node that is down, {"node": ID}, off the lists of all nodes, and answers as an action does.
func (h *Handler) serveForget(w http.ResponseWriter, r *http.Request) {
	var p ActionRequest
	if !h.accept(w, r, &p) {
		return
	}
	h.log.Info("forget", "node", p.Node, "client", r.RemoteAddr)
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	said := ""
	if err := h.cfg.Node.Forget(ctx, p.Node); err != nil {
		said = h.hider().text(err.Error())
	}
	sendJSON(w, map[string]any{"results": map[string]string{h.cfg.Node.ID(): said}})
}

// accept lets a request in that changes something, and decodes its body into v. It answers what it refuses.
func (h *Handler) accept(w http.ResponseWriter, r *http.Request, v any) bool {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", "POST")
		http.Error(w, "console: use POST", http.StatusMethodNotAllowed)
		return false
	}
	if !h.cfg.AllowActions {
		http.Error(w, "console: actions are off: set Config.AllowActions", http.StatusForbidden)
		return false
	}
	return readJSON(w, r, v)
}

func (h *Handler) find(p ActionRequest) (Action, error) {
	for _, c := range h.cfg.Cards {
		for _, a := range c.Actions {
			if c.Name == p.Card && a.Name == p.Action {
				return a, nil
			}
		}
	}
	return Action{}, fmt.Errorf("there is no action %q on card %q", p.Action, p.Card)
}

// run returns an error text, or "", for each node that the action ran on.
func (h *Handler) run(ctx context.Context, a Action, p ActionRequest) map[string]string {
	results := map[string]string{}
	self := h.cfg.Node.ID()
	text := func(err error) string {
		if err != nil {
			return err.Error()
		}
		return ""
	}
	body, err := json.Marshal(p)
	if err != nil {
		return map[string]string{self: err.Error()}
	}
	switch {
	case a.Every:
		for id, reply := range h.cfg.Node.Gather(ctx, actionTopic, body) {
			results[id] = text(reply.Err)
		}
		results[self] = text(h.press(ctx, a, p))
	case p.Node == "" || p.Node == self:
		results[self] = text(h.press(ctx, a, p))
	default:
		_, err := h.cfg.Node.Request(ctx, p.Node, actionTopic, body)
		results[p.Node] = text(err)
	}
	return results
}

// press runs an action here.
func (h *Handler) press(ctx context.Context, a Action, p ActionRequest) error {
	err := h.safely("action "+p.Card+", "+a.Name, func() error { return a.Run(ctx, p.Arg) })
	if err != nil {
		return errors.New(h.hider().text(err.Error()))
	}
	return nil
}

// answerAction runs an action for the console of another node, which has authorized it.
func (h *Handler) answerAction(ctx context.Context, from string, payload []byte) ([]byte, error) {
	if from == h.cfg.Node.ID() {
		return nil, nil // Gather may ask this node too: run has done it
	}
	if !h.cfg.AllowActions {
		return nil, errors.New("actions are off on this node")
	}
	var p ActionRequest
	if err := json.Unmarshal(payload, &p); err != nil {
		return nil, err
	}
	a, err := h.find(p)
	if err != nil {
		return nil, err
	}
	return nil, h.press(ctx, a, p)
}
