package console

import (
	"cmp"
	"context"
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

// serveAction runs an action and responds with {"results": {node ID: error or ""}}.
func (h *Handler) serveAction(w http.ResponseWriter, r *http.Request) {
	var p ActionRequest
	if !h.readActionRequest(w, r, &p) {
		return
	}
	a, err := h.findAction(p)
	if err != nil {
		http.Error(w, "console: "+err.Error(), http.StatusNotFound)
		return
	}

	h.log.Info("action", "card", p.Card, "action", p.Action, "arg", fmt.Sprintf("%.1000s", h.redactor().text(p.Arg)),
		"node", p.Node, "every", a.Every, "client", r.RemoteAddr)
	sendJSON(w, map[string]any{"results": h.dispatchAction(r.Context(), a, p)})
}

// serveForget makes all nodes forget a member that is down. The request is {"node": ID}, and the
// response is like that of serveAction.
func (h *Handler) serveForget(w http.ResponseWriter, r *http.Request) {
	var p ActionRequest
	if !h.readActionRequest(w, r, &p) {
		return
	}

	h.log.Info("forget", "node", p.Node, "client", r.RemoteAddr)
	ctx, cancel := context.WithTimeout(r.Context(), h.timeouts.silence)
	defer cancel()
	result := ""
	if err := h.cfg.Node.Forget(ctx, p.Node); err != nil {
		result = h.redactor().text(err.Error())
	}
	sendJSON(w, map[string]any{"results": map[string]string{h.cfg.Node.ID(): result}})
}

// readActionRequest checks that r is a POST and that actions are allowed, and decodes the body into
// v. If it returns false, it has responded with an error.
func (h *Handler) readActionRequest(w http.ResponseWriter, r *http.Request, v any) bool {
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

func (h *Handler) findAction(p ActionRequest) (Action, error) {
	for _, c := range h.cfg.Cards {
		for _, a := range c.Actions {
			if c.Name == p.Card && a.Name == p.Action {
				return a, nil
			}
		}
	}
	return Action{}, fmt.Errorf("there is no action %q on card %q", p.Action, p.Card)
}

// dispatchAction runs an action on the nodes that p and a.Every select. It returns an error text,
// or "", for each of them, including those that it cannot reach.
func (h *Handler) dispatchAction(ctx context.Context, a Action, p ActionRequest) map[string]string {
	c := command{topic: actionTopic, body: p, run: func() error { return h.runAction(ctx, a, p) }}
	if a.Every {
		return h.runOnAll(ctx, c)
	}
	return h.runOnNode(ctx, cmp.Or(p.Node, h.cfg.Node.ID()), c)
}

// runAction runs an action on this node and redacts its error.
func (h *Handler) runAction(ctx context.Context, a Action, p ActionRequest) error {
	err := h.safely("action "+p.Card+", "+a.Name, func() error { return a.Run(ctx, p.Arg) })
	if err != nil {
		return errors.New(h.redactor().text(err.Error()))
	}
	return nil
}

// handleAction runs an action for the console of another node, which has authorized the request.
func (h *Handler) handleAction(ctx context.Context, _ string, p ActionRequest) error {
	if !h.cfg.AllowActions {
		return errors.New("actions are off on this node")
	}

	a, err := h.findAction(p)
	if err != nil {
		return err
	}
	return h.runAction(ctx, a, p)
}
