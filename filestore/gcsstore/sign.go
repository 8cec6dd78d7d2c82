package gcsstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"time"

	"cloud.google.com/go/storage"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/defaults"
	"github.com/nines-go/nines/filestore/internal/media"
)

// SignedURL returns a link with a V4 signature.
func (d *driver) SignedURL(ctx context.Context, key string, opts *filestore.SignOptions) (_ string, err error) {
	opts = defaults.Sign(key, opts)

	signed := &storage.SignedURLOptions{Scheme: storage.SigningSchemeV4, Method: opts.Method, Insecure: d.insecure}
	if opts.Method == http.MethodPut {
		signed.ContentType = opts.ContentType
		if opts.Size > 0 {
			signed.Headers = append(signed.Headers, "content-length:"+strconv.FormatInt(opts.Size, 10))
		}
		if opts.Filename != path.Base(key) {
			signed.Headers = append(signed.Headers, "content-disposition:"+filestore.Disposition(opts.Filename, false))
		}
	} else if signed.QueryParameters, err = d.bindDownload(ctx, key, opts); err != nil {
		return "", err
	}

	signed.Expires = time.Now().Add(opts.TTL + time.Second/2) // The SDK rounds the lifetime down.

	// Without a private key, the SDK calls the IAM service to sign, and takes no context for that.
	var link string
	done := make(chan error, 1)
	go func() {
		var err error
		link, err = d.bucket.SignedURL(key, signed)
		done <- err
	}()

	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case err := <-done:
		if err != nil {
			return "", fmt.Errorf("a link needs a service account with a private key or with the role "+
				"Service Account Token Creator on itself: %w", translate(ctx, err))
		}
		return link, nil
	}
}

// bindDownload returns the parameters that override the stored headers. Google's clients document
// that a stored type can prevail over the link's. So a link is inline only if the stored type cannot
// run scripts either, and then it names the generation that has this type.
func (d *driver) bindDownload(ctx context.Context, key string, opts *filestore.SignOptions) (url.Values, error) {
	query := url.Values{}
	kind := opts.ContentType
	inline := false
	if opts.Inline {
		o, err := d.Stat(ctx, key)
		if err == nil && kind == "" {
			kind, err = media.Infer(ctx, d, o, opts.Filename)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}

		passive := o.ContentType == "" || o.ContentType == untyped || media.Present(o.ContentType, true).Inline
		inline = err == nil && passive && media.Present(kind, true).Inline
		if inline {
			query.Set("generation", o.Version)
		}
	}

	query.Set("response-content-disposition", filestore.Disposition(opts.Filename, inline))
	if kind != "" {
		query.Set("response-content-type", media.Present(kind, inline).ContentType)
	}
	return query, nil
}
