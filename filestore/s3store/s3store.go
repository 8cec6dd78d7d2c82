package s3store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"github.com/nines-go/nines/filestore"
)

// Open connects to the bucket and tests the server's features within Config.RequestTimeout. Its
// errors wrap ErrCredentials, ErrBucket, ErrUnreachable or filestore.ErrBusy. If the bucket is
// full or throttles all writes, Open succeeds and the next write runs the tests.
func Open(ctx context.Context, cfg Config) (*filestore.Store, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	d := &driver{cfg: cfg}
	d.features.Store(&features{})
	err := d.connect()
	if err != nil {
		return nil, err
	}
	if d.sse, err = cfg.encryption(); err != nil {
		return nil, fmt.Errorf("s3store: Config.KMSKeyID: %w", err)
	}
	if cfg.Prefix != "" {
		d.prefix = cfg.Prefix + "/"
	}
	limited, cancel := context.WithTimeout(ctx, cfg.RequestTimeout)
	defer cancel()
	if err := d.open(limited); err != nil {
		d.closeIdle()
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			err = fmt.Errorf("%w: no response within %s", ErrUnreachable, cfg.RequestTimeout)
		}
		return nil, fmt.Errorf("s3store: open bucket %q at %s: %w", cfg.Bucket, cfg.Endpoint, err)
	}
	return filestore.New(d), nil
}

type driver struct {
	core   *minio.Core
	slow   *minio.Core // for requests that the server takes long to answer
	cfg    Config
	prefix string

	aborts    aborts
	closeIdle func()
	sse       encrypt.ServerSide

	keys    *keySource
	creds   *credentials.Credentials
	tracing sync.Mutex

	features atomic.Pointer[features]
	probing  atomic.Pointer[probeRun]

	// Any request can update these, because the settings of a bucket can change.
	canCopy, canCopyParts atomic.Bool // such a request has succeeded
	needsMD5              atomic.Bool // writes need Content-MD5
	versioned             atomic.Bool // the last write created a version
	retains               atomic.Bool // the last deletion of a probe's version was refused
}

func (d *driver) key(key string) string { return d.prefix + key }

func (d *driver) Capabilities() filestore.Capabilities {
	f := d.server()
	return filestore.Capabilities{
		IfAbsent: f.ifAbsent, IfMatch: f.ifMatch, Copy: d.canCopy.Load(), Append: d.canCopyParts.Load(),
		FlatKeys: f.flat, HidesKeys: f.hidesBelow, LiteralBackslash: f.literalBackslash,
		Checksum: f.checksum, MaxObject: min(int64(d.cfg.maxParts)*d.cfg.PartSize, 5<<40),
		SignedURL: true, Headers: true, ReadOnly: d.cfg.ReadOnly, RetainsProbes: d.retains.Load(),
	}
}

func (d *driver) Close() error {
	d.aborts.close()
	d.closeIdle()
	return nil
}

func (d *driver) head(ctx context.Context, key string) (minio.ObjectInfo, error) {
	i, err := d.core.StatObject(ctx, d.cfg.Bucket, d.key(key), minio.StatObjectOptions{})
	i.Key = d.key(key)
	return i, d.fault(ctx, err)
}

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	i, err := d.head(ctx, key)
	if err != nil {
		return filestore.Object{}, err
	}
	return d.object(i), nil
}

// Get asks for the object at once, so that what is not there is an error here and not at the first Read. The answer is of one version.
func (d *driver) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	var get minio.GetObjectOptions
	part := opts.Offset > 0 || opts.Length > 0
	if part {
		value := fmt.Sprintf("bytes=%d-", opts.Offset)
		if opts.Length > 0 {
			value += strconv.FormatInt(opts.Offset+opts.Length-1, 10)
		}
		get.Set("Range", value)
	}
	body, info, header, err := d.core.GetObject(ctx, d.cfg.Bucket, d.key(key), get)
	if code(err) == "InvalidRange" { // at or past the end
		o, err := d.Stat(ctx, key)
		if err == nil && opts.Offset < o.Size { // replaced meanwhile by a longer one
			return d.Get(ctx, key, opts)
		}
		return io.NopCloser(strings.NewReader("")), o, err
	}
	if err != nil {
		return nil, filestore.Object{}, d.fault(ctx, err)
	}
	if d.isFolderResponse(info) {
		_ = body.Close()
		return nil, filestore.Object{}, fs.ErrNotExist
	}
	info.Key = d.key(key)
	want := info.Size
	if part && want != 0 { // Some servers ignore the range of an empty object.
		if info.Size, err = total(header.Get("Content-Range")); err != nil {
			return nil, filestore.Object{}, errors.Join(err, body.Close())
		}
	}
	return &content{ReadCloser: body, ctx: ctx, left: want}, d.object(info), nil
}

// total is the size of the whole object.
func total(contentRange string) (int64, error) {
	n, err := strconv.ParseInt(contentRange[strings.LastIndexByte(contentRange, '/')+1:], 10, 64)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("the server answered a range with Content-Range %q", contentRange)
	}
	return n, nil
}

// content is an answer's body that must have the length that was told.
type content struct {
	io.ReadCloser
	ctx  context.Context
	left int64
}

func (c *content) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	c.left -= int64(n)
	if err == io.EOF && c.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	if err != nil && err != io.EOF {
		err = cmp.Or(c.ctx.Err(), translate(err))
	}
	return n, err
}
