package media

import (
	"context"
	"errors"
	"io"
	"io/fs"

	"github.com/nines-go/nines/filestore"
)

// Infer is TypeOf for an object of d. If the names do not reveal the type, it reads the first bytes.
func Infer(ctx context.Context, d filestore.Driver, o filestore.Object, downloadName string) (string, error) {
	if kind := TypeOf(o, downloadName); kind != "" {
		return kind, nil
	}

	r, _, err := d.Get(ctx, o.Key, &filestore.GetOptions{Length: SniffLen})
	if err != nil {
		return "", err
	}
	defer r.Close()
	head, err := io.ReadAll(r)
	return Sniff(head), err
}

// Link returns the headers that a download link overrides. The object need not exist. The type is
// "" to keep the stored one. A storage sends no Content-Security-Policy, so an inline link always
// fixes the type: the object may be replaced.
func Link(ctx context.Context, d filestore.Driver, key string, opts *filestore.SignOptions) (contentType, disposition string, err error) {
	kind := opts.ContentType
	if kind == "" && opts.Inline {
		var o filestore.Object
		if o, err = d.Stat(ctx, key); err == nil {
			kind, err = Infer(ctx, d, o, opts.Filename)
		} else if errors.Is(err, fs.ErrNotExist) {
			kind = TypeOf(filestore.Object{Key: key}, opts.Filename)
			err = nil
		}
	}

	p := Present(kind, opts.Inline)
	if kind != "" {
		contentType = p.ContentType
	}
	return contentType, filestore.Disposition(opts.Filename, p.Inline), err
}
