package s3store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/defaults"
	"github.com/nines-go/nines/filestore/internal/media"
)

// UploadHeader returns the headers that a client must send with a PUT to a link from
// Store.SignedURL, given the store's Config and the link's options, which may be nil. The headers
// are part of the signature, so an upload cannot skip the encryption or change the type.
// Content-Length is left out, because HTTP clients set it themselves.
func UploadHeader(cfg Config, opts *filestore.SignOptions) http.Header {
	h := http.Header{}
	if sse, err := cfg.encryption(); sse != nil && err == nil { // Open reports the error.
		sse.Marshal(h)
	}
	if cfg.StorageClass != "" {
		h.Set("X-Amz-Storage-Class", cfg.StorageClass)
	}

	if opts != nil && opts.ContentType != "" {
		h.Set("Content-Type", opts.ContentType)
	}
	if opts != nil && opts.Filename != "" {
		inline := media.Present(opts.ContentType, opts.Inline).Inline
		h.Set("Content-Disposition", filestore.Disposition(opts.Filename, inline))
	}
	return h
}

// SignedURL computes a link locally. Only the guard of an upload and the type of an inline download
// need requests.
func (d *driver) SignedURL(ctx context.Context, key string, opts *filestore.SignOptions) (string, error) {
	opts = defaults.Sign(key, opts)

	if err := d.keys.await(ctx); err != nil {
		return "", err
	}
	client, err := d.linkClient(ctx)
	if err != nil {
		return "", d.translateError(ctx, err)
	}

	query := url.Values{}
	var header http.Header
	if opts.Method == http.MethodPut {
		if header, err = d.bindUpload(ctx, key, *opts); err != nil {
			return "", err
		}
	} else if query, err = d.bindDownload(ctx, key, opts); err != nil {
		return "", err
	}

	u, err := client.PresignHeader(ctx, opts.Method, d.cfg.Bucket, d.key(key), opts.TTL, query, header)
	if err != nil {
		return "", d.translateError(ctx, err)
	}
	return u.String(), nil
}

// bindDownload returns the parameters that override the stored headers.
func (d *driver) bindDownload(ctx context.Context, key string, opts *filestore.SignOptions) (url.Values, error) {
	kind, disposition, err := media.Link(ctx, deniedAsMissing{d}, key, opts)
	query := url.Values{"response-content-disposition": {disposition}}
	if kind != "" {
		query.Set("response-content-type", kind)
	}
	return query, err
}

// deniedAsMissing takes a refused Stat for a missing object if the server reports one that way.
type deniedAsMissing struct{ *driver }

func (d deniedAsMissing) Stat(ctx context.Context, key string) (filestore.Object, error) {
	o, err := d.driver.Stat(ctx, key)
	if errors.Is(err, ErrCredentials) && d.server().hidesMissing {
		err = fs.ErrNotExist
	}
	return o, err
}

// bindUpload checks that key can be written and returns the headers to sign, or nil.
func (d *driver) bindUpload(ctx context.Context, key string, opts filestore.SignOptions) (http.Header, error) {
	if err := d.ensureProbed(ctx); err != nil {
		return nil, err
	}
	if d.spelling(key) != "" { // A link cannot record the spelling.
		return nil, fmt.Errorf("%w: this server reads a backslash as a slash: "+
			"use a key without one for a signed upload", filestore.ErrInvalidKey)
	}

	if opts.Filename == path.Base(key) {
		opts.Filename = ""
	}
	h := UploadHeader(d.cfg, &opts)
	if opts.Size > maxPart {
		return nil, fmt.Errorf("%w: a signed upload can have at most 5 GiB", ErrTooLarge)
	} else if opts.Size > 0 {
		h.Set("Content-Length", strconv.FormatInt(opts.Size, 10))
	}

	if len(h) == 0 {
		h = nil
	} else if d.cfg.SignV2 {
		return nil, fmt.Errorf("%w: with Config.SignV2, a link cannot enforce %v",
			errors.ErrUnsupported, slices.Sorted(maps.Keys(h)))
	}

	return h, d.guard(ctx, key, &filestore.PutOptions{})
}

// linkClient returns the client that signs links. The one for the public endpoint is given the
// region, so it never connects: the server may not be able to reach that address.
func (d *driver) linkClient(ctx context.Context) (*minio.Client, error) {
	if d.cfg.PublicEndpoint == "" {
		return d.core.Client, nil
	}

	region, err := d.core.GetBucketLocation(ctx, d.cfg.Bucket) // cached
	if err != nil {
		return nil, err
	}

	u, _ := d.cfg.publicURL()
	client, err := minio.New(u.Host, &minio.Options{
		Creds:        d.creds,
		Secure:       u.Scheme == "https",
		Region:       region,
		BucketLookup: d.cfg.lookup(),
		Transport:    http.DefaultTransport,
	})
	if err != nil {
		return nil, err
	}
	keepEndpoint(client, d.cfg.Bucket)
	return client, nil
}

// publicURL parses PublicEndpoint and reports whether it is valid.
func (c *Config) publicURL() (*url.URL, bool) {
	endpoint := strings.ToLower(strings.TrimSuffix(c.PublicEndpoint, "/")) // as browsers send it
	u, err := url.Parse(endpoint)
	if err != nil {
		return u, false
	}

	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return u, isHTTP && u.Hostname() != "" && endpoint == u.Scheme+"://"+u.Host
}
