package s3store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// Google Cloud Storage unpacks an object that is stored with Content-Encoding: gzip unless the
// request accepts gzip, and then sends no length. Cloudflare R2 does so with gzip and br. Requests
// accept an encoding only after such a response, because a proxy would take it as permission to
// compress any object.

// getAttempts limits the requests for an object whose responses cannot be used as they are.
const getAttempts = 4

// errAltered is the error for a response that is not the stored content.
var errAltered = errors.New("the response does not carry the object as it is stored: " +
	"turn off compression and rewriting in any proxy in front of the server")

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	i, err := d.head(ctx, key)
	if err == nil && i.Size < 0 {
		i, err = d.headStored(ctx, key, i)
	}
	if err != nil {
		return filestore.Object{}, err
	}
	return d.object(i), nil
}

// headStored corrects the response to a HEAD request that lacks the stored length. It repeats the
// request accepting each encoding in turn, and if none has a length, takes the size from a listing.
func (d *driver) headStored(ctx context.Context, key string, plain minio.ObjectInfo) (minio.ObjectInfo, error) {
	for _, encoding := range []string{"gzip", "br"} {
		var opts minio.StatObjectOptions
		opts.Set("Accept-Encoding", encoding)
		i, err := d.core.StatObject(ctx, d.cfg.Bucket, d.key(key), opts)
		i.Key = d.key(key)
		if err != nil || i.Size >= 0 {
			return i, d.translateError(ctx, err)
		}
	}

	name := d.storedName(key)
	for listed := range d.pages(ctx, name, "", false, shortPageSize) {
		if listed.Err != nil {
			return plain, listed.Err
		}
		if listed.Key == name && strings.Trim(listed.ETag, `"`) == plain.ETag {
			plain.Size = listed.Size
			return plain, nil
		}
		break // A key sorts before all that begin with it.
	}
	return plain, errAltered
}

// Get sends its request at once, so that a missing object is an error here and not at the first
// Read. The content and the attributes are those of one version.
func (d *driver) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.GetOptions{})

	if err := d.keys.await(ctx); err != nil {
		return nil, filestore.Object{}, err
	}

	var get minio.GetObjectOptions
	if opts.Offset > 0 || opts.Length > 0 {
		value := fmt.Sprintf("bytes=%d-", opts.Offset)
		if opts.Length > 0 {
			value += strconv.FormatInt(opts.Offset+opts.Length-1, 10)
		}
		get.Set("Range", value)
	}

	for range getAttempts {
		body, info, header, err := d.core.GetObject(ctx, d.cfg.Bucket, d.key(key), get)
		if errorCode(err) == "InvalidRange" { // The offset is at or past the end.
			o, err := d.Stat(ctx, key)
			if err == nil && opts.Offset < o.Size { // A longer object has just replaced it.
				continue
			}
			return http.NoBody, o, err
		}
		if err != nil {
			return nil, filestore.Object{}, d.translateError(ctx, err)
		}

		if d.isFolderResponse(info) {
			_ = body.Close()
			return nil, filestore.Object{}, fs.ErrNotExist
		}

		info.Key = d.key(key)
		start, size, err := extentOf(header.Get("Content-Range"), info.Size)
		info.Size = size
		// Without a size, the content may have been transformed on the way. Unless it matches the
		// stored version and encoding, the request is repeated, accepting only that encoding.
		if err == nil && size < 0 {
			var stored filestore.Object
			stored, err = d.Stat(ctx, key)
			if err == nil && (stored.Version != info.ETag || stored.ContentEncoding != encodingOf(info)) {
				_ = body.Close()
				get.Set("Accept-Encoding", cmp.Or(stored.ContentEncoding, "identity"))
				continue
			}
			info.Size = stored.Size
		}

		if err == nil && start > opts.Offset {
			err = errAltered
		}
		if err != nil {
			_ = body.Close()
			return nil, filestore.Object{}, err
		}
		return newContent(ctx, body, start, info.Size, opts), d.object(info), nil
	}
	return nil, filestore.Object{}, errAltered
}

// extentOf returns the offset at which the body of a response starts, and the size of the whole
// object, or -1 if that is unknown. Without a Content-Range, the body is the whole object.
func extentOf(contentRange string, contentLength int64) (start, size int64, err error) {
	if contentRange == "" || contentLength == 0 { // Servers differ on ranges of an empty object.
		return 0, contentLength, nil
	}

	span, total, _ := strings.Cut(strings.TrimPrefix(contentRange, "bytes "), "/")
	first, _, _ := strings.Cut(span, "-")
	start, err = strconv.ParseInt(first, 10, 64)
	if err == nil && total == "*" {
		return start, -1, nil
	}

	size, sizeErr := strconv.ParseInt(total, 10, 64)
	if err != nil || sizeErr != nil || size < start {
		return 0, 0, fmt.Errorf("the server sent the invalid Content-Range %q", contentRange)
	}
	return start, size, nil
}

// content is the requested range of an object. It fails unless the body has the expected length.
type content struct {
	io.ReadCloser
	ctx        context.Context
	skip, left int64 // bytes before the range, if the server ignored it, and bytes of the range
	toEnd      bool  // the range ends with the object, so the body must end there too
}

// newContent returns the range of opts from a body that begins at offset start of an object of the
// given size.
func newContent(ctx context.Context, body io.ReadCloser, start, size int64, opts *filestore.GetOptions) *content {
	offset := min(opts.Offset, size)
	c := &content{ReadCloser: body, ctx: ctx, skip: offset - start, left: size - offset, toEnd: true}
	if opts.Length > 0 && opts.Length < c.left {
		c.left = opts.Length
		c.toEnd = false
	}
	return c
}

func (c *content) Read(b []byte) (n int, err error) {
	if c.skip > 0 {
		var skipped int64
		skipped, err = io.CopyN(io.Discard, c.ReadCloser, c.skip)
		c.skip -= skipped
	}

	if !c.toEnd {
		if c.left == 0 {
			return 0, io.EOF
		}
		b = b[:min(int64(len(b)), c.left)]
	}

	if err == nil {
		n, err = c.ReadCloser.Read(b)
	}
	c.left -= int64(n)

	if c.left < 0 {
		return 0, errAltered
	}
	if err == io.EOF && c.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	if err != nil && err != io.EOF {
		err = cmp.Or(c.ctx.Err(), translate(err))
	}
	return n, err
}
