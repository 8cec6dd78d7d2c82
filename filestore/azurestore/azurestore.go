package azurestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/bloberror"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/service"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
	"github.com/nines-go/nines/filestore/internal/transfer"
)

// Config says where a store is and how to sign in. Without AccountKey and Credential, the store
// uses azidentity.DefaultAzureCredential, which tries the environment, a workload identity, a
// managed identity and the developer's tools.
type Config struct {
	// Account is the name of the storage account, which must not have a hierarchical namespace. It
	// is required.
	Account string
	// Container is the name of an existing container. It is required.
	Container string
	// AccountKey is an access key of the account, in base64 as Azure shows it.
	AccountKey string
	// Credential supplies tokens of Microsoft Entra ID. It excludes AccountKey.
	Credential azcore.TokenCredential
	// Endpoint is the URL of the account, for another cloud or an emulator. The default is
	// https://ACCOUNT.blob.core.windows.net.
	Endpoint string
	// ReadOnly makes every write fail with filestore.ErrReadOnly.
	ReadOnly bool
}

var (
	accountName   = regexp.MustCompile(`^[a-z0-9]{3,24}$`)
	containerName = regexp.MustCompile(`^[a-z0-9$][a-z0-9-]{2,62}$`)
)

// check returns an error that names every invalid setting.
func (c *Config) check() error {
	var errs []error
	if !accountName.MatchString(c.Account) {
		errs = append(errs, errors.New("Config.Account is not valid: give 3 to 24 of a-z and 0-9"))
	}
	if !containerName.MatchString(c.Container) {
		errs = append(errs, fmt.Errorf("Config.Container is %q: give 3 to 63 of a-z, 0-9 and -", c.Container))
	}
	if c.AccountKey != "" && c.Credential != nil {
		errs = append(errs, errors.New("Config.AccountKey and Credential are both set: use one"))
	}

	if c.Endpoint != "" && !isEndpoint(c.Endpoint) {
		errs = append(errs, errors.New("Config.Endpoint is not valid: give an HTTP or HTTPS URL without a query"))
	}
	return errors.Join(errs...)
}

// isEndpoint reports whether endpoint is an HTTP or HTTPS URL with a host and without a query.
func isEndpoint(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}

	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.RawQuery == ""
}

// driver implements filestore.Driver for one container.
type driver struct {
	container *container.Client
	signer    *signer
	transport *http.Transport
	readOnly  bool
}

// Open returns the store in a container, after checking that it can list the container. Open and
// the calls of the store return fs.ErrPermission if Azure refuses the credentials.
func Open(ctx context.Context, cfg Config) (*filestore.Store, error) {
	d, err := newDriver(cfg)
	if err != nil {
		return nil, fmt.Errorf("azurestore: %w", err)
	}
	if err := d.probe(ctx); err != nil {
		d.transport.CloseIdleConnections()
		return nil, fmt.Errorf("azurestore: open %s: %w", d.container.URL(), err)
	}
	return filestore.New(d), nil
}

// newDriver creates the clients. It sends no request.
func newDriver(cfg Config) (_ *driver, err error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}

	transport := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		MaxIdleConnsPerHost:   32,
		IdleConnTimeout:       time.Minute,
		DialContext:           (&net.Dialer{Timeout: 10 * time.Second}).DialContext,
		TLSHandshakeTimeout:   10 * time.Second,
		ResponseHeaderTimeout: 30 * time.Second,
		DisableCompression:    true, // Otherwise it unpacks a blob whose encoding is gzip.
	}
	opts := &service.ClientOptions{ClientOptions: azcore.ClientOptions{
		Transport: &http.Client{Transport: attempt.Transport{Next: transport, Refused: isThrottled}},
		Retry:     policy.RetryOptions{RetryDelay: 200 * time.Millisecond},
		Telemetry: policy.TelemetryOptions{Disabled: true},
	}}

	endpoint := cmp.Or(cfg.Endpoint, "https://"+cfg.Account+".blob.core.windows.net")
	s := &signer{container: cfg.Container}
	var account *service.Client
	if cfg.AccountKey != "" {
		if s.accountKey, err = service.NewSharedKeyCredential(cfg.Account, cfg.AccountKey); err != nil {
			return nil, fmt.Errorf("Config.AccountKey is not valid: give it in base64: %w", err)
		}
		account, err = service.NewClientWithSharedKeyCredential(endpoint, s.accountKey, opts)
	} else {
		if cfg.Credential == nil {
			if cfg.Credential, err = azidentity.NewDefaultAzureCredential(nil); err != nil {
				return nil, err
			}
		}
		if s.delegator, err = newDelegator(endpoint, &cfg, *opts); err != nil {
			return nil, err
		}
		account, err = service.NewClient(endpoint, cfg.Credential, opts)
	}
	if err != nil {
		return nil, err
	}

	return &driver{account.NewContainerClient(cfg.Container), s, transport, cfg.ReadOnly}, nil
}

// isThrottled reports whether Azure itself, and not a proxy, has refused a request as busy.
func isThrottled(r *http.Response) bool {
	return r.Header.Get("X-Ms-Error-Code") == string(bloberror.ServerBusy)
}

// probe checks that the container can be listed, and that the account has a flat namespace.
func (d *driver) probe(ctx context.Context) error {
	one := &container.ListBlobsFlatOptions{MaxResults: new(int32(1))}
	if _, err := d.container.NewListBlobsFlatPager(one).NextPage(ctx); err != nil {
		return translate(ctx, err)
	}

	// Credentials that are limited to the container may not be allowed to make this request.
	info, err := d.container.GetAccountInfo(ctx, nil)
	if err == nil && value(info.IsHierarchicalNamespaceEnabled) {
		return fmt.Errorf("%w: the account has a hierarchical namespace: use one without",
			errors.ErrUnsupported)
	}
	return nil
}

func (d *driver) blob(key string) *blockblob.Client {
	return d.container.NewBlockBlobClient(blobName(key))
}

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	o, putID, err := d.stat(ctx, key)
	if isMarker(o, putID) {
		return filestore.Object{}, fs.ErrNotExist
	}
	return o, err
}

// stat also returns the ID of the Put that wrote the blob.
func (d *driver) stat(ctx context.Context, key string) (_ filestore.Object, putID string, _ error) {
	r, err := d.blob(key).GetProperties(ctx, nil)
	if err != nil {
		return filestore.Object{}, "", translate(ctx, err)
	}
	o, putID := object(key, r.Metadata, &container.BlobProperties{
		ContentLength:      r.ContentLength,
		ETag:               r.ETag,
		LastModified:       r.LastModified,
		ContentType:        r.ContentType,
		CacheControl:       r.CacheControl,
		ContentEncoding:    r.ContentEncoding,
		ContentDisposition: r.ContentDisposition,
		ContentLanguage:    r.ContentLanguage,
	})
	return o, putID, nil
}

// stallTimeout is how long a download may make no progress. Tests lower it.
var stallTimeout = 30 * time.Second

func (d *driver) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.GetOptions{})

	return transfer.Download(ctx, stallTimeout, func(ctx context.Context) (io.ReadCloser, filestore.Object, error) {
		return d.get(ctx, key, opts)
	})
}

// beyondAnyBlob is more bytes than a blob can have. It keeps extreme numbers out of requests.
const beyondAnyBlob = 1 << 48

// get sends one download request.
func (d *driver) get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	part := blob.HTTPRange{Offset: min(opts.Offset, beyondAnyBlob), Count: min(opts.Length, beyondAnyBlob)}
	r, err := d.blob(key).DownloadStream(ctx, &blob.DownloadStreamOptions{Range: part})
	if bloberror.HasCode(err, bloberror.InvalidRange) { // The offset is at or past the end.
		o, err := d.Stat(ctx, key)
		if err == nil && o.Size > opts.Offset {
			err = fmt.Errorf("%w: the object was replaced during the call", filestore.ErrBusy)
		}
		return http.NoBody, o, err
	}
	if err != nil {
		return nil, filestore.Object{}, translate(ctx, err)
	}

	// The response to a range has the size of the whole blob in its Content-Range. If it has
	// neither that header nor content, the blob is taken to be empty.
	size := r.ContentLength
	if part != (blob.HTTPRange{}) && (r.ContentRange != nil || value(size) > 0) {
		_, total, _ := strings.Cut(value(r.ContentRange), "/")
		if n, err := strconv.ParseInt(total, 10, 64); err == nil {
			size = &n
		} else {
			size = nil
		}
	}
	if size == nil {
		r.Body.Close()
		return nil, filestore.Object{}, errors.New("the response lacks its length or range: " +
			"check that no proxy changes it")
	}

	o, putID := object(key, r.Metadata, &container.BlobProperties{
		ContentLength:      size,
		ETag:               r.ETag,
		LastModified:       r.LastModified,
		ContentType:        r.ContentType,
		CacheControl:       r.CacheControl,
		ContentEncoding:    r.ContentEncoding,
		ContentDisposition: r.ContentDisposition,
		ContentLanguage:    r.ContentLanguage,
	})

	if isMarker(o, putID) {
		r.Body.Close()
		return nil, filestore.Object{}, fs.ErrNotExist
	}
	return r.Body, o, nil
}

func (d *driver) Delete(ctx context.Context, key string) error {
	var attempts attempt.Log
	_, err := d.blob(key).Delete(attempts.Context(ctx), nil)
	if attempts.InDoubt() && bloberror.HasCode(err, bloberror.BlobNotFound) {
		return nil // An earlier attempt may have deleted it.
	}
	return translate(ctx, err)
}

func (d *driver) Capabilities() filestore.Capabilities {
	return filestore.Capabilities{
		IfAbsent:         true,
		IfMatch:          true,
		SignedURL:        true,
		FlatKeys:         true,
		LiteralBackslash: true,
		Headers:          true,
		Checksum:         "md5",
		MaxObject:        maxObject,
		ReadOnly:         d.readOnly,
	}
}

func (d *driver) Close() error {
	d.transport.CloseIdleConnections()
	return nil
}

// translate converts an error of the SDK, whose text has many lines, to one of filestore.
func translate(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	response, ok := errors.AsType[*azcore.ResponseError](err)
	if !ok {
		return translateSignIn(err)
	}

	status := response.StatusCode
	cause := fmt.Errorf("the server responded with %d %s", status, response.ErrorCode)
	switch bloberror.Code(response.ErrorCode) {
	case bloberror.BlobNotFound:
		return fs.ErrNotExist
	case bloberror.BlobAlreadyExists, bloberror.ConditionNotMet:
		return filestore.ErrPrecondition
	case bloberror.ContainerNotFound:
		return fmt.Errorf("%w: create the container, or correct Config.Container", cause)
	case bloberror.InvalidBlockList:
		return fmt.Errorf("%w: another write to the key has discarded this upload", filestore.ErrBusy)
	case bloberror.InvalidBlobOrBlock:
		return fmt.Errorf("%w: if another tool has left an unfinished upload to the key, "+
			"write a small object there to discard it", cause)
	case bloberror.InvalidURI, bloberror.InvalidResourceName, bloberror.OutOfRangeInput:
		return fmt.Errorf("%w: %w", filestore.ErrInvalidKey, cause)
	case bloberror.MD5Mismatch:
		return fmt.Errorf("%w: %w", filestore.ErrCorrupt, cause)
	}

	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("%w: %w: check the credentials and their role", fs.ErrPermission, cause)
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return fmt.Errorf("%w: %w", filestore.ErrBusy, cause)
	}
	return cause
}

// translateSignIn converts an error from getting a token, and returns any other as it is.
func translateSignIn(err error) error {
	if failed, ok := errors.AsType[*azidentity.AuthenticationFailedError](err); ok {
		switch value(failed.RawResponse).StatusCode {
		case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
			return fmt.Errorf("%w: %w", fs.ErrPermission, err)
		}
	}

	if errors.Is(err, fs.ErrNotExist) { // A missing token file must not look like a missing object.
		return errors.New(err.Error())
	}
	return err
}

// value returns *p, or the zero value if p is nil.
func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
