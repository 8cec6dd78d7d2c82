package console

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// challenge is not Basic, for which a browser would open its own dialog before the page could read
// a sign-in link.
const challenge = `Bearer realm="console"`

// refuse responds to a request that failed an access check.
func refuse(w http.ResponseWriter, err error) {
	code := http.StatusForbidden
	if errors.Is(err, errToken) {
		code = http.StatusUnauthorized
		w.Header().Set("WWW-Authenticate", challenge)
	}
	http.Error(w, "console: "+err.Error(), code)
}

// sameOrigin refuses a request that a page of another origin made a browser send.
func sameOrigin(r *http.Request) error {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin", "none":
		return nil
	case "": // The header is missing, so the checks below decide.
	default:
		return errors.New("the request comes from another site")
	}
	// Over plain HTTP browsers do not send Sec-Fetch-Site, and a proxy may have rewritten Host. The
	// page therefore adds a header, which another origin cannot do without a CORS preflight.
	origin := r.Header.Get("Origin")
	_, host, _ := strings.Cut(origin, "://")
	if origin == "" || host == r.Host || origin == r.Header.Get("X-Console-Origin") {
		return nil
	}
	return fmt.Errorf("the request comes from %q, not from %q", origin, r.Host)
}

// readJSON decodes the body of a same-origin request into v, or responds with an error.
func readJSON(w http.ResponseWriter, r *http.Request, v any) bool {
	if err := sameOrigin(r); err != nil {
		refuse(w, err)
		return false
	}
	if t := r.Header.Get("Content-Type"); !strings.HasPrefix(t, "application/json") {
		refuse(w, fmt.Errorf("the content type is %q: send application/json", t))
		return false
	}
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(v); err != nil {
		http.Error(w, "console: the body is not what is expected here: "+err.Error(), http.StatusBadRequest)
		return false
	}
	return true
}

// serveSignIn exchanges {"token": TOKEN} for a session cookie, if Config.Authorize accepts the
// token. The token comes in the body because a proxy may need the Authorization header for its own
// check.
func (h *Handler) serveSignIn(w http.ResponseWriter, r *http.Request) {
	var body struct{ Token string }
	if !readJSON(w, r, &body) {
		return
	}

	withToken := r.Clone(r.Context())
	withToken.Header.Set("Authorization", "Bearer "+body.Token)
	if err := h.cfg.Authorize(withToken); err != nil {
		refuse(w, err)
		return
	}

	s := newSecret(body.Token)
	setCookie(w, r, s.cookieName(), s.session(time.Now().Add(sessionTTL).Unix()), int(sessionTTL.Seconds()))
	h.log.Info("console sign-in", "client", r.RemoteAddr)
	sendJSON(w, map[string]bool{"signed_in": true})
}

// serveSession reports whether an admitted browser has a session cookie. DELETE removes the
// cookie.
func (h *Handler) serveSession(w http.ResponseWriter, r *http.Request) {
	sessions := slices.DeleteFunc(r.Cookies(), func(c *http.Cookie) bool {
		return !strings.HasPrefix(c.Name, sessionPrefix)
	})
	if r.Method == http.MethodDelete {
		for _, c := range sessions {
			setCookie(w, r, c.Name, "", -1)
		}
		sessions = nil
	}
	sendJSON(w, map[string]bool{"signed_in": len(sessions) > 0})
}

// setCookie sets no Path. The browser then uses the directory of the URL that it requested, which
// is the console's prefix even if a router or proxy has stripped it. Origin likewise has the scheme
// that the browser uses.
func setCookie(w http.ResponseWriter, r *http.Request, name, value string, maxAge int) {
	origin := r.Header.Get("Origin")
	http.SetCookie(w, &http.Cookie{
		Name:     name,
		Value:    value,
		MaxAge:   maxAge,
		HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
		Secure:   strings.HasPrefix(origin, "https:") || (origin == "" && r.TLS != nil),
	})
}
