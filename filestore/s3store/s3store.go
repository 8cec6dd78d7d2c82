package s3store

import (
	"context"
	"errors"
	"fmt"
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
		d.keys.close()
		d.closeIdle()
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			err = fmt.Errorf("%w: no response within %s", ErrUnreachable, cfg.RequestTimeout)
		}
		return nil, fmt.Errorf("s3store: open bucket %q at %s: %w", cfg.Bucket, cfg.Endpoint, err)
	}
	return filestore.New(d), nil
}

// driver implements filestore.Driver and its optional interfaces.
type driver struct {
	core   *minio.Core
	slow   *minio.Core // for requests that may take slowTimeout
	cfg    Config
	prefix string // Config.Prefix and a slash, or ""

	aborts    aborts
	queue     keyQueue
	closeIdle func() // closes the idle connections of the driver's own transports
	sse       encrypt.ServerSide

	keys    *keySource
	creds   *credentials.Credentials
	tracing sync.Mutex // serializes the writes to Config.Trace

	features atomic.Pointer[features]
	probing  atomic.Pointer[probeRun]

	// Any request can update these, because the settings of a bucket can change.
	canCopy, canCopyParts atomic.Bool // such a request has succeeded
	needsMD5              atomic.Bool // writes need Content-MD5
	versioned             atomic.Bool // the last write created a version
	retains               atomic.Bool // the last deletion of a probe's version was refused
}

// key returns the name of an object in the bucket.
func (d *driver) key(key string) string { return d.prefix + key }

func (d *driver) Capabilities() filestore.Capabilities {
	f := d.server()
	return filestore.Capabilities{
		IfAbsent:         f.ifAbsent,
		IfMatch:          f.ifMatch,
		Copy:             d.canCopy.Load(),
		Append:           d.canCopyParts.Load() && f.partsIfMatch,
		FlatKeys:         f.flat,
		HidesKeys:        f.hidesBelow,
		LiteralBackslash: f.literalBackslash,
		Checksum:         f.checksum,
		MaxObject:        min(int64(d.cfg.maxParts)*d.cfg.PartSize, 5<<40),
		SignedURL:        true,
		Headers:          true,
		ReadOnly:         d.cfg.ReadOnly,
		RetainsProbes:    d.retains.Load(),
	}
}

func (d *driver) Close() error {
	d.aborts.close()
	d.keys.close()
	d.closeIdle()
	return nil
}

// head sends a HEAD request for an object, and translates its error.
func (d *driver) head(ctx context.Context, key string) (minio.ObjectInfo, error) {
	if err := d.keys.await(ctx); err != nil {
		return minio.ObjectInfo{}, err
	}

	i, err := d.core.StatObject(ctx, d.cfg.Bucket, d.key(key), minio.StatObjectOptions{})
	i.Key = d.key(key)
	return i, d.translateError(ctx, err)
}
