package console

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	sessionTTL    = 12 * time.Hour
	sessionPrefix = "nines_console_" // of the names of session cookies
)

var (
	// errToken makes the Handler respond with 401 and offer the sign-in form.
	errToken = errors.New(`the token is missing or wrong: sign in on the console's page, ` +
		`or send it in the Authorization header with the scheme "Bearer"`)
	errEmptyToken = errors.New("the configured token is empty, so every request is refused: " +
		"pass a long random secret to console.RequireToken")
)

// RequireToken returns a function for Config.Authorize that admits only requests that prove
// knowledge of token. Use a long random secret, the same on every node. White space around it is
// ignored, and an empty token refuses all requests. Comparisons take constant time.
//
// A script sends the token as "Authorization: Bearer TOKEN", or as the password of HTTP Basic
// authentication with any user name. A browser signs in with the form on the console's page or with
// the link from [SignInURL]. It receives a cookie that does not contain the token, is limited to
// the console's path, and is valid on every node for 12 hours or until the token changes.
// Cross-origin requests other than GET and HEAD are refused unless they carry the bearer token.
//
// The function may be combined with other checks. Return or wrap its error, so that the Handler
// offers the sign-in form.
func RequireToken(token string) func(*http.Request) error {
	s := newSecret(token)
	return func(r *http.Request) error {
		if s == "" {
			return errEmptyToken
		}

		scheme, bearer, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if strings.EqualFold(scheme, "Bearer") && s.equal(bearer) {
			return nil
		}

		if _, password, _ := r.BasicAuth(); !s.equal(password) && !s.hasSession(r) {
			return errToken
		}

		// A browser adds passwords and cookies to requests that other sites make, too.
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			return nil
		}
		return sameOrigin(r)
	}
}

// SignInURL returns a link that signs a browser in to the console at pageURL, which is protected by
// [RequireToken]. The link has the form pageURL#token=TOKEN. Browsers do not send the fragment, so
// it appears in no access log, and the page removes it from the address bar. The link is as secret
// as the token.
func SignInURL(pageURL, token string) string {
	pageURL, _, _ = strings.Cut(pageURL, "#")
	return pageURL + "#token=" + url.PathEscape(token)
}

// secret is a token. It signs session cookies, so that nodes need no shared session store.
type secret string

func newSecret(token string) secret { return secret(strings.TrimSpace(token)) }

// equal compares hashes, so that the time reveals neither the content nor the length.
func (s secret) equal(given string) bool {
	a, b := sha256.Sum256([]byte(s)), sha256.Sum256([]byte(newSecret(given)))
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

func (s secret) sign(message string) string {
	mac := hmac.New(sha256.New, []byte(s))
	mac.Write([]byte("nines console " + message))
	return hex.EncodeToString(mac.Sum(nil))
}

// cookieName depends on the token because browsers share cookies among the ports of a host, where
// the consoles of two clusters would otherwise sign each other out.
func (s secret) cookieName() string { return sessionPrefix + s.sign("cookie name")[:8] }

// session returns the value of a session cookie: its expiry in Unix seconds, a dot and a signature.
func (s secret) session(expires int64) string {
	text := strconv.FormatInt(expires, 10)
	return text + "." + s.sign("session "+text)
}

func (s secret) hasSession(r *http.Request) bool {
	for _, c := range r.CookiesNamed(s.cookieName()) {
		text, _, _ := strings.Cut(c.Value, ".")
		expires, err := strconv.ParseInt(text, 10, 64)
		if err == nil && time.Now().Unix() < expires && hmac.Equal([]byte(c.Value), []byte(s.session(expires))) {
			return true
		}
	}
	return false
}
