package gcsstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"cloud.google.com/go/auth"
	"cloud.google.com/go/storage"
	"github.com/googleapis/gax-go/v2"
	"google.golang.org/api/googleapi"
	"google.golang.org/api/iterator"
	"google.golang.org/api/option"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
)

// Config says where a store is and how to sign in.
type Config struct {
	// Bucket is the name of an existing bucket. It is required.
	Bucket string
	// Credentials sign requests and links. The default is Application Default Credentials: the file
	// that GOOGLE_APPLICATION_CREDENTIALS names, the login of gcloud, or the attached service
	// account.
	Credentials *auth.Credentials
	// Endpoint is the scheme and host of a regional or private endpoint, or of an emulator. Links
	// use it too. The default is https://storage.googleapis.com.
	Endpoint string
	// ReadOnly makes every write fail with filestore.ErrReadOnly.
	ReadOnly bool
}

// maxAttempts limits how often a request is sent. The SDK's default is no limit.
const maxAttempts = 5

// driver implements filestore.Driver for one bucket.
type driver struct {
	bucket   *storage.BucketHandle
	insecure bool // the endpoint speaks plain HTTP
	readOnly bool
}

// Open returns the store in a bucket, after checking that it can list the bucket. Open and the
// calls of the store return fs.ErrPermission if the server refuses the credentials.
func Open(ctx context.Context, cfg Config) (*filestore.Store, error) {
	if cfg.Bucket == "" || strings.ContainsAny(cfg.Bucket, ":/") {
		return nil, fmt.Errorf("gcsstore: Config.Bucket is %q: give only the name of a bucket", cfg.Bucket)
	}

	d := &driver{readOnly: cfg.ReadOnly}
	// Downloads use the default XML API: with JSON reads, the SDK cannot request stored gzip.
	opts := []option.ClientOption{storage.WithDisabledClientMetrics()}
	if cfg.Credentials != nil {
		opts = append(opts, option.WithAuthCredentials(cfg.Credentials))
	}
	if endpoint := strings.TrimSuffix(cfg.Endpoint, "/"); endpoint != "" {
		u, err := url.Parse(endpoint)
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || endpoint != u.Scheme+"://"+u.Host {
			return nil, fmt.Errorf("gcsstore: Config.Endpoint is %q: give https://HOST", cfg.Endpoint)
		}
		d.insecure = u.Scheme == "http"
		opts = append(opts, option.WithEndpoint(endpoint+"/storage/v1/"))
	}

	client, err := storage.NewClient(context.WithoutCancel(ctx), opts...) // It outlives this call.
	if err != nil {
		return nil, fmt.Errorf("gcsstore: %w", err)
	}

	// The pauses are long enough to outlast the limit of one write a second to an object.
	client.SetRetry(storage.WithPolicy(storage.RetryAlways), storage.WithMaxAttempts(maxAttempts),
		storage.WithBackoff(gax.Backoff{Initial: 500 * time.Millisecond, Max: 2 * time.Second}))
	d.bucket = client.Bucket(cfg.Bucket)

	// Listing one entry tests the bucket and the credentials.
	objects := d.bucket.Objects(ctx, nil)
	objects.PageInfo().MaxSize = 1
	if _, err := objects.Next(); err != nil && err != iterator.Done {
		return nil, fmt.Errorf("gcsstore: open %q: %w", cfg.Bucket, translate(ctx, err))
	}
	return filestore.New(d), nil
}

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	attrs, err := d.bucket.Object(key).Attrs(ctx)
	if err != nil {
		return filestore.Object{}, translate(ctx, err)
	}
	return object(attrs), nil
}

func (d *driver) Copy(ctx context.Context, from, to string) (filestore.Object, error) {
	attrs, err := d.bucket.Object(to).CopierFrom(d.bucket.Object(from)).Run(ctx)
	if err != nil {
		return filestore.Object{}, translate(ctx, err)
	}
	return object(attrs), nil
}

func (d *driver) Capabilities() filestore.Capabilities {
	return filestore.Capabilities{
		IfAbsent:         true,
		IfMatch:          true,
		SignedURL:        true,
		Copy:             true,
		FlatKeys:         true,
		LiteralBackslash: true,
		Headers:          true,
		Checksum:         "crc32c",
		MaxObject:        5 << 40,
		ReadOnly:         d.readOnly,
	}
}

// Close leaves the SDK's client open, because closing it can make a call in flight panic. The
// client holds only idle connections, which time out.
func (d *driver) Close() error { return nil }

// noteAttempt records the result of an attempt, which the SDK passes to the rule for retries.
func noteAttempt(attempts *attempt.Log, err error) {
	if response, ok := errors.AsType[*googleapi.Error](err); ok {
		attempts.NoteStatus(response.Code)
	} else if err != nil {
		attempts.NoteError(err)
	}
}

// translate converts an error of the SDK to one of filestore.
func translate(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, storage.ErrBucketNotExist):
		return fmt.Errorf("%w: create the bucket, or correct Config.Bucket", storage.ErrBucketNotExist)
	case errors.Is(err, storage.ErrObjectNotExist):
		return fs.ErrNotExist
	case errors.Is(err, fs.ErrNotExist): // A missing token file must not look like a missing object.
		return errors.New(err.Error())
	}

	if signIn, ok := errors.AsType[*auth.Error](err); ok && signIn.Response != nil {
		switch signIn.Response.StatusCode {
		case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
			return fmt.Errorf("%w: %w", fs.ErrPermission, err)
		}
	}

	if response, ok := errors.AsType[*googleapi.Error](err); ok {
		switch response.Code {
		case http.StatusPreconditionFailed:
			return filestore.ErrPrecondition
		case http.StatusUnauthorized, http.StatusForbidden:
			return fmt.Errorf("%w: %w", fs.ErrPermission, err)
		case http.StatusTooManyRequests, http.StatusServiceUnavailable:
			return fmt.Errorf("%w: %w", filestore.ErrBusy, err)
		}
	}
	return err
}
