package filestore_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/memstore"
)

var errCut = errors.New("connection reset")

// cutting imitates a network that cuts every download after some bytes.
type cutting struct {
	filestore.Driver
	after  int64
	before func() error // runs before each Get but the first
	gets   []filestore.GetOptions
}

func (d *cutting) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	if d.gets = append(d.gets, *opts); len(d.gets) > 1 && d.before != nil {
		if err := d.before(); err != nil {
			return nil, filestore.Object{}, err
		}
	}
	r, o, err := d.Driver.Get(ctx, key, opts)
	if err != nil {
		return nil, o, err
	}
	b, _ := io.ReadAll(r)
	var body io.Reader = strings.NewReader(string(b))
	if int64(len(b)) > d.after {
		body = &cutBody{io.LimitedReader{R: body, N: d.after}}
	}
	return io.NopCloser(body), o, nil
}

// cutBody returns errCut together with its last bytes.
type cutBody struct{ io.LimitedReader }

func (c *cutBody) Read(b []byte) (int, error) {
	n, err := c.LimitedReader.Read(b)
	if c.N == 0 {
		err = errCut
	}
	return n, err
}

func newCutting(t *testing.T) (plain, s *filestore.Store, d *cutting) {
	plain, d = memstore.Open(), &cutting{after: 4}
	_, err := plain.WriteFile(t.Context(), "k", []byte("0123456789"), nil)
	require.NoError(t, err)
	return plain, filestore.Wrap(plain, func(next filestore.Driver) filestore.Driver { d.Driver = next; return d }), d
}

func TestCutDownloadResumesFromItsOffset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		plain, s, d := newCutting(t)
		r, _, err := s.Get(ctx, "k", &filestore.GetOptions{Offset: 1, Length: 7})
		require.NoError(t, err)
		require.NoError(t, iotest.TestReader(r, []byte("1234567")))
		require.NoError(t, r.Close())
		require.Equal(t, []filestore.GetOptions{{Offset: 1, Length: 7}, {Offset: 5, Length: 3}}, d.gets)

		d.before = func() error { // Every other request fails.
			if len(d.gets)%2 == 0 {
				return filestore.ErrBusy
			}
			return nil
		}
		d.gets = nil
		require.Equal(t, "0123456789", read(t, s, "k"))
		d.before = nil
		f, err := s.Open(ctx, "k")
		require.NoError(t, err)
		require.NoError(t, iotest.TestReader(f, []byte("0123456789")))
		section, err := f.Section(2, 100)
		require.NoError(t, err)
		require.NoError(t, iotest.TestReader(section, []byte("23456789")))
		require.NoError(t, f.Close())
		_, err = s.Copy(ctx, "k", "copy")
		require.NoError(t, err)
		_, err = s.Append(ctx, "copy", strings.NewReader("!"), nil)
		require.NoError(t, err)
		require.Equal(t, "0123456789!", read(t, plain, "copy"))
	})
}

func TestCutDownloadFailsIfItCannotResume(t *testing.T) {
	for name, c := range map[string]struct {
		before func(ctx context.Context, plain *filestore.Store, d *cutting) error
		want   error
		gets   int
	}{
		"replaced": {func(ctx context.Context, plain *filestore.Store, _ *cutting) error {
			_, err := plain.WriteFile(ctx, "k", []byte("abcdefghij"), nil)
			return err
		}, filestore.ErrPrecondition, 2},
		"deleted": {func(ctx context.Context, plain *filestore.Store, _ *cutting) error {
			return plain.Delete(ctx, "k")
		}, filestore.ErrPrecondition, 2},
		"no progress": {func(_ context.Context, _ *filestore.Store, d *cutting) error {
			d.after = 0
			return nil
		}, errCut, 6},
		"slow failure": {func(context.Context, *filestore.Store, *cutting) error {
			time.Sleep(time.Minute)
			return filestore.ErrBusy
		}, filestore.ErrBusy, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				plain, s, d := newCutting(t)
				d.before = func() error { return c.before(t.Context(), plain, d) }
				r, _, err := s.Get(t.Context(), "k", nil)
				require.NoError(t, err)
				defer r.Close()
				b, err := io.ReadAll(r)
				require.Equal(t, "0123", string(b))
				require.ErrorIs(t, err, c.want)
				require.ErrorIs(t, err, errCut)
				require.NotErrorIs(t, err, fs.ErrNotExist)
				_, err = r.Read(make([]byte, 1))
				require.ErrorIs(t, err, c.want)
				require.Len(t, d.gets, c.gets)
			})
		})
	}
}

// An HTTP client reports io.EOF if the server closes a connection before it responds.
func TestFailedRequestDoesNotLookLikeTheEndOfTheFile(t *testing.T) {
	closed := &url.Error{Op: "Get", URL: "http://127.0.0.1/k", Err: io.EOF}

	for name, read := range map[string]func(*filestore.File) error{
		"resumed": func(f *filestore.File) error {
			_, err := io.ReadAll(f)
			return err
		},
		"after Seek": func(f *filestore.File) error {
			_, err := f.Seek(8, io.SeekStart)
			if err == nil {
				_, err = f.Read(make([]byte, 1))
			}
			return err
		},
		"ReadAt": func(f *filestore.File) error {
			_, err := f.ReadAt(make([]byte, 1), 8)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, s, d := newCutting(t)
				d.before = func() error { return errors.Join(filestore.ErrBusy, closed) }
				f, err := s.Open(t.Context(), "k")
				require.NoError(t, err)
				defer f.Close()

				err = read(f)
				require.NotErrorIs(t, err, io.EOF)
				require.ErrorIs(t, err, io.ErrUnexpectedEOF)
				require.ErrorIs(t, err, filestore.ErrBusy)
				require.ErrorAs(t, err, new(*url.Error))
			})
		})
	}
}

// wrappingEOF imitates a client that wraps io.EOF, also when its connection closes early.
type wrappingEOF struct {
	filestore.Driver
	version string
	after   int64 // the offset at which each body ends
}

func (d wrappingEOF) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, opts)
	o.Version = d.version
	body := io.MultiReader(io.LimitReader(r, d.after-opts.Offset), iotest.ErrReader(fmt.Errorf("body: %w", io.EOF)))
	return io.NopCloser(body), o, err
}

func TestReadErrorMatchesEOFOnlyAtTheEndOfTheFile(t *testing.T) {
	for _, d := range []wrappingEOF{{version: "1", after: 4}, {after: 4}, {version: "1", after: 10}} {
		synctest.Test(t, func(t *testing.T) {
			plain, _, _ := newCutting(t)
			s := filestore.Wrap(plain, func(next filestore.Driver) filestore.Driver { d.Driver = next; return d })
			r, _, err := s.Get(t.Context(), "k", nil)
			require.NoError(t, err)
			defer r.Close()

			b, err := io.ReadAll(r)
			require.Len(t, b, int(d.after))
			require.Error(t, err)
			require.Equal(t, d.after == 10, errors.Is(err, io.EOF), err)
		})
	}
}

func TestClosedDownloadIsNotResumed(t *testing.T) {
	_, s, d := newCutting(t)
	r, _, err := s.Get(t.Context(), "k", nil)
	require.NoError(t, err)
	require.NoError(t, r.Close())
	_, err = io.ReadAll(r)
	require.ErrorIs(t, err, errCut)
	require.Len(t, d.gets, 1)
}
