package filestore

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"github.com/nines-go/nines/filestore/internal/transfer"
)

// Operation describes one call of a driver. See Observe.
type Operation struct {
	Name     string        // put, get, stat, delete, list, copy, rename, append or sign
	Key      string        // the key or prefix
	Bytes    int64         // content bytes written or read
	Duration time.Duration // for a get, until its reader is closed
	Err      error         // for a get, this includes read errors
}

// Observe returns a store that calls done after every operation of its driver, for metrics, traces
// or logs. done runs on the operation's goroutine, so it must be fast and safe for concurrent use.
// Closing the result closes the driver of s.
func Observe(s *Store, done func(Operation)) *Store {
	return Wrap(s, func(d Driver) Driver { return &observed{d, done} })
}

// observed is the driver of Observe. It has every optional method, and passes it on with the Try
// functions. Where errors.ErrUnsupported makes the Store fall back to other calls, only those are
// reported.
type observed struct {
	Driver
	done func(Operation)
}

func (d *observed) report(name, key string, began time.Time, bytes int64, err error) {
	d.done(Operation{Name: name, Key: key, Bytes: bytes, Duration: time.Since(began), Err: err})
}

func (d *observed) Put(ctx context.Context, key string, r io.Reader, opts *PutOptions) (Object, error) {
	began := time.Now()
	o, err := d.Driver.Put(ctx, key, r, opts)
	d.report("put", key, began, o.Size, err)
	return o, err
}

func (d *observed) Get(ctx context.Context, key string, opts *GetOptions) (io.ReadCloser, Object, error) {
	began := time.Now()
	r, o, err := d.Driver.Get(ctx, key, opts)
	if err != nil {
		d.report("get", key, began, 0, err)
		return nil, o, err
	}
	return &observedReader{ReadCloser: r, d: d, key: key, began: began}, o, nil
}

// observedReader reports a get when it is first closed, with the bytes read and the last error.
type observedReader struct {
	io.ReadCloser
	d        *observed
	key      string
	began    time.Time
	n        int64
	err      error
	reported bool
}

func (r *observedReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	r.n += int64(n)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

func (r *observedReader) Send(w io.ReaderFrom, limit int64) (int64, error) {
	sender, ok := r.ReadCloser.(transfer.Sender)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	n, err := sender.Send(w, limit) // An error may be that of w, so it is not reported.
	r.n += n
	return n, err
}

// Snapshot reports each range that is read from the snapshot as a get.
func (r *observedReader) Snapshot() *transfer.Snapshot {
	inner := transfer.SnapshotOf(r.ReadCloser)
	if inner == nil {
		return nil
	}

	outer := *inner
	outer.Open = func(start, end int64) io.ReadCloser {
		return &observedReader{ReadCloser: inner.Open(start, end), d: r.d, key: r.key, began: time.Now()}
	}
	return &outer
}

func (r *observedReader) Close() error {
	err := r.ReadCloser.Close()
	if !r.reported {
		r.reported = true
		r.d.report("get", r.key, r.began, r.n, r.err)
	}
	return err
}

func (d *observed) Stat(ctx context.Context, key string) (Object, error) {
	began := time.Now()
	o, err := d.Driver.Stat(ctx, key)
	d.report("stat", key, began, 0, err)
	return o, err
}

func (d *observed) Delete(ctx context.Context, key string) error {
	began := time.Now()
	err := d.Driver.Delete(ctx, key)
	d.report("delete", key, began, 0, err)
	return err
}

func (d *observed) DeleteBatch(ctx context.Context, keys []string) (map[string]error, error) {
	began := time.Now()
	failed, err := TryDeleteBatch(ctx, d.Driver, keys)
	if !errors.Is(err, errors.ErrUnsupported) {
		for _, key := range keys {
			d.report("delete", key, began, 0, cmp.Or(err, failed[key]))
		}
	}
	return failed, err
}

func (d *observed) Prune(ctx context.Context, dir string) error {
	return TryPrune(ctx, d.Driver, dir)
}

func (d *observed) Rename(ctx context.Context, from, to string) error {
	began := time.Now()
	err := TryRename(ctx, d.Driver, from, to)
	if !errors.Is(err, errors.ErrUnsupported) {
		d.report("rename", from, began, 0, err)
	}
	return err
}

func (d *observed) List(ctx context.Context, prefix, delimiter string) iter.Seq2[Object, error] {
	return d.ListAfter(ctx, prefix, delimiter, "")
}

func (d *observed) ListAfter(ctx context.Context, prefix, delimiter, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		began := time.Now()
		var failed error
		defer func() { d.report("list", prefix, began, 0, failed) }()

		for o, err := range TryListAfter(ctx, d.Driver, prefix, delimiter, after) {
			failed = err
			if !yield(o, err) {
				return
			}
		}
	}
}

func (d *observed) Copy(ctx context.Context, from, to string) (Object, error) {
	began := time.Now()
	o, err := TryCopy(ctx, d.Driver, from, to)
	if !errors.Is(err, errors.ErrUnsupported) {
		d.report("copy", from, began, o.Size, err)
	}
	return o, err
}

func (d *observed) Append(ctx context.Context, key string, r io.Reader, opts *AppendOptions) (Object, error) {
	began := time.Now()
	counted := &countingReader{r: r}
	o, err := TryAppend(ctx, d.Driver, key, counted, opts)
	if err == nil {
		d.report("append", key, began, counted.n.Load(), nil)
	} else if !errors.Is(err, errors.ErrUnsupported) {
		d.report("append", key, began, 0, err)
	}
	return o, err
}

func (d *observed) SignedURL(ctx context.Context, key string, opts *SignOptions) (string, error) {
	began := time.Now()
	url, err := TrySign(ctx, d.Driver, key, opts)
	d.report("sign", key, began, 0, err)
	return url, err
}
