package filetus

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"time"

	tusd "github.com/tus/tusd/v2/pkg/handler"
	expslog "golang.org/x/exp/slog"
	"golang.org/x/sync/singleflight"
)

// Handler is an http.Handler for tus uploads. It is safe for concurrent use.
type Handler struct {
	cfg       Config
	id        string // names this node in leases
	base      *url.URL
	protocol  http.Handler
	finishing singleflight.Group // by upload ID

	customPartSize bool // the application has set Config.PartSize

	testSlack      time.Duration // added to the timeouts of requests; zero except in tests
	testLeaseSlack time.Duration // likewise, added to the timers that renew a lease or give it up
}

// New validates cfg and returns a Handler. It does not access the store.
func New(cfg Config) (*Handler, error) {
	customPartSize := cfg.PartSize != 0
	base, err := cfg.complete()
	if err != nil {
		return nil, err
	}

	h := &Handler{cfg: cfg, id: rand.Text(), base: base, customPartSize: customPartSize}
	composer := tusd.NewStoreComposer()
	composer.UseCore(dataStore{h})
	composer.UseTerminater(dataStore{h})
	composer.UseLengthDeferrer(dataStore{h})
	h.protocol, err = tusd.NewHandler(tusd.Config{
		StoreComposer:   composer,
		BasePath:        "/",
		MaxSize:         cfg.MaxSize,
		DisableDownload: true,
		Cors:            cors(cfg.AllowOrigins),
		Logger:          expslog.New(expslog.NewTextHandler(io.Discard, nil)), // See publicError.
	})
	if err != nil {
		return nil, fmt.Errorf("filetus: %w", err)
	}
	return h, nil
}

// cors returns the CORS settings that allow exactly the given origins, or that disable CORS.
func cors(origins []string) *tusd.CorsConfig {
	var quoted []string
	for _, origin := range origins {
		quoted = append(quoted, regexp.QuoteMeta(origin))
	}

	c := tusd.DefaultCorsConfig
	c.Disable = len(origins) == 0
	c.AllowCredentials = true
	c.AllowOrigin = regexp.MustCompile("^(" + strings.Join(quoted, "|") + ")$")
	return &c
}

// ServeHTTP handles a tus request. It works with or without http.StripPrefix.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := &exchange{ResponseWriter: w, request: r, base: h.base}
	r = r.Clone(context.WithValue(r.Context(), exchangeKey{}, x))

	// tusd is mounted at "/", so it gets only the last segment: an ID, or nothing for the base.
	r.URL.Path = path.Base("/" + r.URL.Path)
	if r.URL.Path == path.Base(h.base.Path) {
		r.URL.Path = "/"
	}
	h.protocol.ServeHTTP(x, r)
}

// exchange is one request and its response. It reaches the data store through the context.
type exchange struct {
	http.ResponseWriter
	request *http.Request
	base    *url.URL
	creates bool   // the request creates an upload
	offset  string // if set, it replaces the Upload-Offset of the response
}

type exchangeKey struct{}

func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }

func (x *exchange) isHead() bool {
	r := x.request
	return r.Method == http.MethodHead ||
		(r.Method == http.MethodPost && r.Header.Get("X-HTTP-Method-Override") == http.MethodHead)
}

// Unwrap lets http.ResponseController reach the server's ResponseWriter.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// WriteHeader corrects the headers that tusd has set.
func (x *exchange) WriteHeader(status int) {
	// tusd uses the scheme and host of the request, which behind a proxy may be those of one node.
	if location := x.Header().Get("Location"); location != "" {
		x.Header().Set("Location", x.base.JoinPath(path.Base(location)).String())
	}

	if x.offset != "" {
		x.Header().Set("Upload-Offset", x.offset)
	}
	if status == http.StatusRequestEntityTooLarge {
		x.Header().Set("Connection", "close") // Otherwise the server first reads a short body.
	}
	x.ResponseWriter.WriteHeader(status)
}

// Reject returns an error with which a hook of Config sends the client an HTTP status and a message.
// Any other error is logged and becomes status 503, after which clients retry.
//
// From OnValidate and OnComplete, a 4xx status other than 408, 423 and 429 ends the upload. After
// OnComplete, the file is removed and any file that it replaced is restored. Avoid 409, which tus
// clients keep retrying.
func Reject(status int, message string) error {
	return tusd.NewError("ERR_UPLOAD_REJECTED", message, status)
}

var errLocked = tusd.NewError("ERR_UPLOAD_LOCKED", "the upload is not ready: try again later",
	http.StatusLocked)

// clientError returns the response to the current request for err. A temporary failure of HEAD gets
// status 423, because tus-js-client starts a new upload after any other.
func (h *Handler) clientError(ctx context.Context, id string, err error) error {
	if err = h.publicError(ctx, id, err); err != nil && !isFinal(err) && exchangeOf(ctx).isHead() {
		return errLocked
	}
	return err
}

// publicError logs an internal error and replaces it with one that a client may see.
func (h *Handler) publicError(ctx context.Context, id string, err error) error {
	if _, public := errors.AsType[tusd.Error](err); public || err == nil {
		return err
	}
	h.cfg.Logger.ErrorContext(ctx, "upload request failed", "upload", id, "err", err)
	return tusd.NewError("ERR_UNAVAILABLE", "the upload cannot be stored now: try again later",
		http.StatusServiceUnavailable)
}
