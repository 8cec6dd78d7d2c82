package filetus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/nines-go/nines/filestore"
)

// Config configures a Handler. All nodes need the same values.
type Config struct {
	// Store holds both unfinished uploads and finished files. Required.
	Store *filestore.Store
	// BaseURL is where clients reach the handler: a path such as "/uploads/", or a whole URL.
	// Required.
	BaseURL string
	// MaxSize is the size limit of a file in bytes. A request that announces more gets status 413
	// before its body is read. If the store cannot hold such a file, its limit applies and New logs a
	// warning. Required.
	MaxSize int64

	// Prefix is the folder of the store for unfinished uploads. The default is "tus".
	Prefix string
	// PartSize is the number of bytes after which progress is saved. The default is 4 MiB, or more
	// if MaxSize needs it. Larger parts take fewer storage requests, but a crash loses more.
	//
	// In a store that joins parts itself, the default is at least the smallest size that it can join:
	// on S3, 5 MiB or a 10,000th of the file. A smaller value makes the node write bytes twice.
	PartSize int64
	// TTL is how long an upload can be resumed after its last progress. The default is 24 hours.
	TTL time.Duration
	// AllowOrigins lists all origins, such as "https://app.example.com", whose pages may upload
	// with credentials. By default the handler sends no CORS headers.
	AllowOrigins []string

	// OnCreate, if set, is called before an upload is accepted. It may change the Key, Filename,
	// ContentType and Metadata of u, or refuse the upload by returning the result of Reject.
	OnCreate func(r *http.Request, u *Upload) error
	// OnRequest, if set, is called before each request that asks about, continues or cancels an
	// existing upload. It can refuse the request by returning the result of Reject, which leaves the
	// upload as it is. Use it to compare the user with an owner that OnCreate put into u.Metadata. It
	// must not read the body of r.
	OnRequest func(r *http.Request, u Upload) error
	// OnValidate, if set, is called when all bytes have arrived, before anything is written to u.Key.
	// It can refuse the file by returning the result of Reject. content is valid until it returns, and
	// fetches what is read, in pieces of up to 2 MiB. If reading fails, the result is ignored. Like
	// OnComplete, it is called again after a failure, can run on two nodes at once, and can be called
	// by Cleanup.
	OnValidate func(ctx context.Context, u Upload, content *io.SectionReader) error
	// OnComplete, if set, is called when the file is stored under u.Key. If it fails or the node
	// dies, the client's next request or Cleanup calls it again. It can run on two nodes at once,
	// so it must be idempotent. It can refuse the file by returning the result of Reject. Until it
	// has decided, a copy of any file that was replaced is kept. When Cleanup calls it, ctx has no
	// values of a request, so OnCreate must put what it needs, such as the user, into u.Metadata.
	OnComplete func(ctx context.Context, u Upload) error

	// Logger receives errors that clients are not shown. The default is slog.Default().
	Logger *slog.Logger
}

// Upload describes one upload.
type Upload struct {
	// ID is random, and is the last segment of the upload's URL.
	ID string `json:"id"`
	// Key is where the finished file is stored, replacing any object there. The default is
	// "uploads/" + ID + "/" + filestore.KeyFromName(Filename).
	Key string `json:"key"`
	// Size is the length in bytes, or -1 until a client that defers the length has sent it.
	Size int64 `json:"size"`
	// Filename is stored with the file. It comes from the client's "filename" or "name".
	Filename string `json:"filename,omitempty"`
	// ContentType is stored with the file. It comes from the client's "filetype" or "type".
	ContentType string `json:"content_type,omitempty"`
	// Metadata is stored with the file. Only OnCreate sets it, for example to name the owner.
	Metadata map[string]string `json:"metadata,omitempty"`
	// ClientMetadata is the decoded Upload-Metadata header. Do not trust it.
	ClientMetadata map[string]string `json:"-"`
}

// complete fills in the defaults, validates the result and returns the parsed BaseURL.
func (c *Config) complete() (*url.URL, error) {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("filetus: Config."+format, args...))
	}

	// The default PartSize grows, up to 64 MiB, so that the largest file takes half of maxParts.
	minPart := max(c.MaxSize, 0)/(maxParts/2) + 1
	c.Prefix = cmp.Or(strings.TrimSuffix(c.Prefix, "/"), "tus")
	c.PartSize = cmp.Or(c.PartSize, max(4<<20, min(minPart, 64<<20)))
	c.TTL = cmp.Or(c.TTL, 24*time.Hour)
	c.Logger = cmp.Or(c.Logger, slog.Default())

	if c.Store == nil || c.Store.Capabilities().ReadOnly {
		bad("Store is nil or read-only: give the writable store that all nodes share")
	} else if limit := maxObject(c.Store); limit > 0 && limit < c.MaxSize {
		c.Logger.Warn("upload size is limited by the store", "max_size", c.MaxSize, "limit", limit)
		c.MaxSize = limit
	}

	base, err := url.Parse(c.BaseURL)
	if err != nil || strings.ContainsAny(c.BaseURL, "?#") ||
		(base.Host == "" && !strings.HasPrefix(c.BaseURL, "/")) {
		bad(`BaseURL is %q: give a URL or path without a query, such as "/uploads/"`, c.BaseURL)
	}

	if c.MaxSize <= 0 {
		bad("MaxSize is %d: give the size of the largest file in bytes", c.MaxSize)
	}
	if err := filestore.CheckKey(c.Prefix); err != nil {
		bad("Prefix: %w", err)
	}
	if c.PartSize < 0 {
		bad("PartSize is %d: give a number of bytes, or 0 for the default", c.PartSize)
	}
	if c.TTL < time.Millisecond {
		bad("TTL is %s: give a duration such as time.Hour, or 0 for 24 hours", c.TTL)
	}

	for _, origin := range c.AllowOrigins {
		if u, err := url.Parse(origin); err != nil || origin != u.Scheme+"://"+u.Host {
			bad(`AllowOrigins has %q: give a scheme and host, such as "https://example.com"`, origin)
		}
	}

	return base, errors.Join(errs...)
}

// maxObject returns the size of the largest file that s can store if it is given the size, or 0 if
// there is no limit.
func maxObject(s *filestore.Store) int64 {
	return cmp.Or(s.PartLimits().MaxObject, s.Capabilities().MaxObject)
}
