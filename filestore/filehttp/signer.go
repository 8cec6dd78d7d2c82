package filehttp

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/filestore"
)

const (
	minKeySize       = 32
	defaultTTL       = 6 * time.Hour
	defaultMaxUpload = 5 << 30
)

// SignerConfig configures a Signer. All nodes need the same BaseURL and Keys.
type SignerConfig struct {
	// BaseURL is where clients reach Signer.Handler: a URL such as "https://example.com/links/",
	// or only its path. Required.
	BaseURL string
	// Keys are random secrets of at least 32 bytes. The first signs links and all are accepted, so
	// a key can be rotated. Removing a key revokes its links. Required.
	Keys [][]byte
	// MaxUpload is the size limit in bytes for a PUT link without SignOptions.Size. The default is
	// 5 GiB.
	MaxUpload int64
	// Logger receives storage errors. The default is slog.Default().
	Logger *slog.Logger
}

// Signer creates and serves links that are signed with HMAC-SHA256. It implements filestore.Signer
// and is safe for concurrent use.
type Signer struct {
	cfg  SignerConfig
	base url.URL // Its path ends with a slash.
}

// NewSigner validates cfg and returns a Signer.
func NewSigner(cfg SignerConfig) (*Signer, error) {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("filehttp: SignerConfig."+format, args...))
	}

	base, err := url.Parse(cfg.BaseURL)
	if err != nil || strings.ContainsAny(cfg.BaseURL, "?#") ||
		(base.Host == "" && !strings.HasPrefix(cfg.BaseURL, "/")) {
		bad(`BaseURL is %q: give a URL or path without a query, such as "/links/"`, cfg.BaseURL)
	}

	if len(cfg.Keys) == 0 {
		bad("Keys is empty: give a secret of %d random bytes", minKeySize)
	}
	for i, key := range cfg.Keys {
		if len(key) < minKeySize {
			bad("Keys[%d] has %d bytes: give at least %d random bytes", i, len(key), minKeySize)
		}
	}
	if cfg.MaxUpload < 0 {
		bad("MaxUpload is %d: give a number of bytes, or 0 for 5 GiB", cfg.MaxUpload)
	}

	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	base.Path = strings.TrimSuffix(base.Path, "/") + "/"
	return &Signer{cfg, *base}, nil
}

// SignedURL returns a link to the object key. The signature covers the key and all options. Use
// Store.SignedURL if the store was opened with this Signer; call this method for any other store.
func (s *Signer) SignedURL(_ context.Context, key string, opts *filestore.SignOptions) (string, error) {
	opts = cmp.Or(opts, &filestore.SignOptions{})
	method := cmp.Or(opts.Method, http.MethodGet)
	knownMethod := method == http.MethodGet || method == http.MethodPut
	if !knownMethod || opts.TTL < 0 || opts.Size < 0 {
		return "", fmt.Errorf("filehttp: SignOptions has Method %q, TTL %s and Size %d: "+
			"use GET or PUT and no negative value", method, opts.TTL, opts.Size)
	}

	expires := time.Now().Add(cmp.Or(opts.TTL, defaultTTL))
	query := url.Values{"expires": {strconv.FormatInt(expires.UnixMilli(), 10)}}
	if opts.Filename != "" && (method == http.MethodGet || opts.Filename != path.Base(key)) {
		query.Set("name", opts.Filename)
	}
	if opts.ContentType != "" {
		query.Set("type", opts.ContentType)
	}
	if opts.Inline {
		query.Set("inline", "1")
	}
	if opts.Size != 0 {
		query.Set("size", strconv.FormatInt(opts.Size, 10))
	}
	query.Set("signature", s.sign(s.cfg.Keys[0], method, key, query))

	link := s.base
	link.Path += key
	link.RawQuery = query.Encode()
	return link.String(), nil
}

// sign returns the signature of a link. It covers the base URL too. Each value is written in hex on
// a line of its own, so no two links have the same input.
func (s *Signer) sign(secret []byte, method, key string, query url.Values) string {
	mac := hmac.New(sha256.New, secret)
	fmt.Fprintf(mac, "nines file link\n%x\n%x\n%x\n", s.base.String(), method, key)
	for _, name := range []string{"expires", "name", "type", "inline", "size"} {
		fmt.Fprintf(mac, "%x\n", query.Get(name))
	}
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// verify returns the key that the request has a valid signature for.
func (s *Signer) verify(r *http.Request, query url.Values) (key string, ok bool) {
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}

	// A proxy or router may have stripped any leading segments of the base path.
	for prefix, more := s.base.Path[1:], true; more; _, prefix, more = strings.Cut(prefix, "/") {
		key, ok := strings.CutPrefix(strings.TrimPrefix(r.URL.Path, "/"), prefix)
		for _, secret := range s.cfg.Keys {
			if ok && hmac.Equal([]byte(query.Get("signature")), []byte(s.sign(secret, method, key, query))) {
				return key, true
			}
		}
	}
	return "", false
}

// Handler serves the links, with or without http.StripPrefix. Pass the store that was opened with
// this Signer, not a Sub view of it. An altered or expired link gets status 403.
func (s *Signer) Handler(store *filestore.Store) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		key, ok := s.verify(r, query)
		expires, _ := strconv.ParseInt(query.Get("expires"), 10, 64)
		w.Header().Set("Referrer-Policy", "no-referrer")

		switch {
		case !ok:
			fail(w, http.StatusForbidden, "the link is not valid for this request")
		case time.Now().UnixMilli() > expires:
			fail(w, http.StatusForbidden, "the link has expired: ask for a new one")
		case r.Method == http.MethodPut:
			s.upload(w, r, store, key, query)
		default:
			Serve(w, r, store, key, &Options{
				Filename:     query.Get("name"),
				ContentType:  query.Get("type"),
				Inline:       query.Get("inline") != "",
				Logger:       s.cfg.Logger,
				CacheControl: "private, no-cache", // A cache must not outlive the link.
			})
		}
	})
}
