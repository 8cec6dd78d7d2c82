package filestoretest

import (
	"context"
	"io"
	"iter"
	"slices"
	"sync"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/transfer"
)

// Faults injects errors and delays into a store, for testing the code that uses it. Moves and
// batch deletes are broken down into single calls. It is safe for concurrent use.
type Faults struct {
	mu     sync.Mutex
	before func(ctx context.Context, op, key string) error
	cut    int64 // bytes after which each reader fails, or -1
	cutErr error
}

// NewFaults returns a store whose calls go through Faults to the driver of s. Closing it closes the
// driver of s.
func NewFaults(s *filestore.Store) (*filestore.Store, *Faults) {
	f := &Faults{cut: -1}
	return filestore.Wrap(s, func(d filestore.Driver) filestore.Driver { return &faulty{d, f} }), f
}

// Before sets a function that runs before each call, or removes it if fn is nil. op is put, get,
// stat, delete, list, copy, append or sign. fn may block. If it returns an error, the call fails
// with it.
func (f *Faults) Before(fn func(ctx context.Context, op, key string) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.before = fn
}

// Fail makes the calls named by ops return err. Without ops, all calls fail.
func (f *Faults) Fail(err error, ops ...string) {
	f.Before(func(_ context.Context, op, _ string) error {
		if len(ops) == 0 || slices.Contains(ops, op) {
			return err
		}
		return nil
	})
}

// Cut makes each reader return err after the given number of bytes. The store does not resume
// such a download.
func (f *Faults) Cut(after int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cut = after
	f.cutErr = err
}

// Heal removes all faults.
func (f *Faults) Heal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.before = nil
	f.cut = -1
	f.cutErr = nil
}

// check runs the function that Before has set, without the lock, because it may block.
func (f *Faults) check(ctx context.Context, op, key string) error {
	f.mu.Lock()
	fn := f.before
	f.mu.Unlock()
	if fn == nil {
		return nil
	}
	return fn(ctx, op, key)
}

// faulty is the driver of NewFaults. It has no Rename or DeleteBatch, so the Store makes single
// calls.
type faulty struct {
	filestore.Driver
	f *Faults
}

func (d *faulty) Put(ctx context.Context, key string, r io.Reader, opts *filestore.PutOptions) (filestore.Object, error) {
	if err := d.f.check(ctx, "put", key); err != nil {
		return filestore.Object{}, err
	}
	return d.Driver.Put(ctx, key, r, opts)
}

func (d *faulty) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	if err := d.f.check(ctx, "get", key); err != nil {
		return nil, filestore.Object{}, err
	}
	r, o, err := d.Driver.Get(ctx, key, opts)
	if err != nil {
		return nil, o, err
	}

	d.f.mu.Lock()
	defer d.f.mu.Unlock()
	if d.f.cut >= 0 {
		r = &cutReader{r, d.f.cut, d.f.cutErr}
	}
	return r, o, nil
}

// cutReader returns err after left more bytes.
type cutReader struct {
	io.ReadCloser
	left int64
	err  error
}

func (r *cutReader) Read(b []byte) (int, error) {
	if r.left == 0 && r.err != nil && r.err != io.EOF {
		return 0, transfer.FinalError{Err: r.err}
	}
	if r.left == 0 {
		return 0, r.err
	}

	n, err := r.ReadCloser.Read(b[:min(int64(len(b)), r.left)])
	r.left -= int64(n)
	return n, err
}

func (d *faulty) Stat(ctx context.Context, key string) (filestore.Object, error) {
	if err := d.f.check(ctx, "stat", key); err != nil {
		return filestore.Object{}, err
	}
	return d.Driver.Stat(ctx, key)
}

func (d *faulty) Delete(ctx context.Context, key string) error {
	if err := d.f.check(ctx, "delete", key); err != nil {
		return err
	}
	return d.Driver.Delete(ctx, key)
}

func (d *faulty) List(ctx context.Context, prefix, delimiter string) iter.Seq2[filestore.Object, error] {
	if err := d.f.check(ctx, "list", prefix); err != nil {
		return func(yield func(filestore.Object, error) bool) { yield(filestore.Object{}, err) }
	}
	return d.Driver.List(ctx, prefix, delimiter)
}

func (d *faulty) Copy(ctx context.Context, from, to string) (filestore.Object, error) {
	if err := d.f.check(ctx, "copy", from); err != nil {
		return filestore.Object{}, err
	}
	return filestore.TryCopy(ctx, d.Driver, from, to)
}

func (d *faulty) Append(ctx context.Context, key string, r io.Reader, opts *filestore.AppendOptions) (filestore.Object, error) {
	if err := d.f.check(ctx, "append", key); err != nil {
		return filestore.Object{}, err
	}
	return filestore.TryAppend(ctx, d.Driver, key, r, opts)
}

func (d *faulty) SignedURL(ctx context.Context, key string, opts *filestore.SignOptions) (string, error) {
	if err := d.f.check(ctx, "sign", key); err != nil {
		return "", err
	}
	return filestore.TrySign(ctx, d.Driver, key, opts)
}

func (d *faulty) Prune(ctx context.Context, dir string) error {
	return filestore.TryPrune(ctx, d.Driver, dir)
}
