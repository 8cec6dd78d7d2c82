package azurestore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
	"github.com/nines-go/nines/filestore/internal/expect"
)

const (
	blockSize = 8 << 20
	maxObject = blockSize * blockblob.MaxBlocks
)

var errTooLarge = fmt.Errorf("an object can have at most %d bytes", int64(maxObject))

// Put sends small content in one request. It stages larger content in blocks, which stay invisible
// until it commits their list.
func (d *driver) Put(ctx context.Context, key string, r io.Reader, opts *filestore.PutOptions) (filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.PutOptions{})

	if opts.Size > maxObject {
		return filestore.Object{}, errTooLarge
	}

	u := &upload{blob: d.blob(key), id: rand.Text(), content: expect.NewReader(r, opts)}
	if err := u.stage(ctx); err != nil {
		return filestore.Object{}, err
	}

	var attempts attempt.Log
	o := opts.Object(key)
	err := u.commit(attempts.Context(ctx), opts, &o)
	if err == nil {
		return o, nil
	}
	if !attempt.IsRefusal(err) {
		return filestore.Object{}, err
	}

	// The SDK repeats a request whose response was lost, so a Put can conflict with itself.
	current, putID, statErr := d.stat(ctx, key)
	refused := errors.Is(err, filestore.ErrPrecondition) || errors.Is(err, fs.ErrNotExist)
	lookupFailed := statErr != nil && !errors.Is(statErr, fs.ErrNotExist)
	switch {
	case putID == u.id:
		return current, nil
	case ctx.Err() != nil:
		err = ctx.Err()
	case lookupFailed && !refused: // Nothing shows that the condition has failed.
	case opts.IfAbsent && (refused || statErr == nil):
		err = fs.ErrExist
	case opts.IfMatch != "" && (refused || current.Version != opts.IfMatch):
		err = filestore.ErrPrecondition
	}
	return filestore.Object{}, attempts.Resolve(ctx, opts, err, attempt.Lookup{Version: current.Version, Err: statErr})
}

// upload is the state of one Put.
type upload struct {
	blob    *blockblob.Client
	id      string
	content *expect.Reader
	buf     bytes.Buffer // one block; if there are no blocks, the whole content
	blocks  []string     // IDs of the staged blocks
}

// stage reads the whole content, and sends it as blocks unless it is smaller than one.
func (u *upload) stage(ctx context.Context) error {
	for {
		ended, err := u.content.Next(&u.buf, blockSize)
		if err != nil {
			return err
		}
		if ended && (len(u.blocks) == 0 || u.buf.Len() == 0) {
			return nil // The content is smaller than a block, or all of it is staged.
		}
		if len(u.blocks) == blockblob.MaxBlocks {
			return errTooLarge
		}

		// All writers of a blob share its blocks. The upload's ID keeps them apart, and the IDs of a
		// blob must have one length, which is that of the SDK's own.
		id := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%-59s%05d", u.id, len(u.blocks)))
		body, check := u.body()
		_, err = u.blob.StageBlock(ctx, id, body, &blockblob.StageBlockOptions{TransactionalValidation: check})
		if err != nil {
			return translate(ctx, err)
		}
		u.blocks = append(u.blocks, id)
	}
}

// body returns the bytes of buf as the body of a request, and the MD5 that protects them.
func (u *upload) body() (io.ReadSeekCloser, blob.TransferValidationType) {
	sum := md5.Sum(u.buf.Bytes())
	return streaming.NopCloser(bytes.NewReader(u.buf.Bytes())), blob.TransferValidationTypeMD5(sum[:])
}

// commit makes the content visible and completes o.
func (u *upload) commit(ctx context.Context, opts *filestore.PutOptions, o *filestore.Object) error {
	o.Size = u.content.Size
	o.SHA256 = u.content.Sum()
	meta := metadata(opts, o.SHA256, u.id)

	match := &blob.ModifiedAccessConditions{}
	if opts.IfAbsent {
		match.IfNoneMatch = new(azcore.ETagAny)
	} else if opts.IfMatch != "" {
		match.IfMatch = new(azcore.ETag(strconv.QuoteToASCII(opts.IfMatch)))
	}
	conditions := &blob.AccessConditions{ModifiedAccessConditions: match}

	if len(u.blocks) > 0 {
		r, err := u.blob.CommitBlockList(ctx, u.blocks, &blockblob.CommitBlockListOptions{
			Metadata:         meta,
			HTTPHeaders:      headers(opts),
			AccessConditions: conditions,
		})
		o.Version = version(r.ETag)
		o.Modified = value(r.LastModified)
		return translate(ctx, err)
	}

	body, check := u.body()
	r, err := u.blob.Upload(ctx, body, &blockblob.UploadOptions{
		Metadata:                meta,
		HTTPHeaders:             headers(opts),
		AccessConditions:        conditions,
		TransactionalValidation: check,
	})
	o.Version = version(r.ETag)
	o.Modified = value(r.LastModified)
	return translate(ctx, err)
}
