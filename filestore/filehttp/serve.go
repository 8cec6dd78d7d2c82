package filehttp

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"strings"
	"sync"

	"github.com/nines-go/nines/filestore"
)

// maxRanges limits the ranges in one request, since each may cost a request to the storage. A
// request with more gets the whole object.
const maxRanges = 16

// Options control a download. A nil pointer selects the defaults.
type Options struct {
	// Inline lets the browser display the file if its type cannot run scripts.
	Inline bool
	// Filename is the name under which the file is saved. The default is the stored name, or else
	// the last segment of the key.
	Filename string
	// ContentType overrides the stored type.
	ContentType string
	// CacheControl overrides the stored header. If both are empty, "private, no-cache" is sent.
	CacheControl string
	// Logger receives storage errors, which clients are not shown. The default is slog.Default().
	Logger *slog.Logger
}

// Handler returns a handler that calls Serve with the request's path as the key. It lets anyone
// read any object of the store, so combine it with Store.Sub, http.StripPrefix and your own
// authorization. It does not list folders.
func Handler(store *filestore.Store, opts *Options) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		Serve(w, r, store, strings.TrimPrefix(r.URL.Path, "/"), opts)
	})
}

// Serve responds to a GET or HEAD request with an object. The status is 404 for a missing object or
// an invalid key, and 503 if the storage fails.
func Serve(w http.ResponseWriter, r *http.Request, store *filestore.Store, key string, opts *Options) {
	opts = cmp.Or(opts, &Options{})
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		fail(w, http.StatusMethodNotAllowed, "use GET or HEAD")
		return
	}
	f, err := store.Open(r.Context(), key)
	switch {
	case errors.Is(err, filestore.ErrInvalidKey):
		fail(w, http.StatusNotFound, "there is no such file: the name is not a valid key, "+
			"such as one with a leading slash")
	case errors.Is(err, fs.ErrNotExist):
		fail(w, http.StatusNotFound, "there is no such file")
	case err != nil:
		unavailable(w, r, opts.Logger, err)
	default:
		defer f.Close()
		ServeFile(w, r, f, opts)
	}
}

// ServeFile is Serve for a file that the caller opens and closes. Use it to choose options from
// the attributes, or to send your own error responses. An ETag that is already set on w is kept.
// If the storage fails during the body, the response ends short of its Content-Length.
func ServeFile(w http.ResponseWriter, r *http.Request, f *filestore.File, opts *Options) {
	opts = cmp.Or(opts, &Options{})
	o := f.Object()
	setHeaders(w.Header(), o, typeOf(f, opts), opts)
	ranges := strings.Count(r.Header.Get("Range"), ",") + 1
	if ranges > maxRanges || ranges > 1 && o.ContentEncoding != "" {
		r = r.Clone(r.Context())
		r.Header.Del("Range")
	}
	if o.ContentEncoding != "" {
		w = encodedResponse{w, o.ContentEncoding}
	}
	body := &stream{file: f}
	http.ServeContent(w, r, "", o.Modified, io.NewSectionReader(body, 0, o.Size))
	if err := body.stop(); err != nil {
		logFailure(r, opts.Logger, err)
	}
}

// stream reads a file sequentially and seeks only when it must, so that a whole download takes one
// request to the storage.
type stream struct {
	mu   sync.Mutex // ServeContent reads multiple ranges in a goroutine that can outlive it.
	file *filestore.File
	err  error
}

func (s *stream) ReadAt(b []byte, offset int64) (n int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return 0, fs.ErrClosed
	}
	if _, s.err = s.file.Seek(offset, io.SeekStart); s.err == nil {
		n, s.err = io.ReadFull(s.file, b)
	}
	return n, s.err
}

// stop ends the use of the file and returns the error of the last read.
func (s *stream) stop() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.file = nil
	return s.err
}

func fail(w http.ResponseWriter, status int, message string) {
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, message, status)
}

func unavailable(w http.ResponseWriter, r *http.Request, log *slog.Logger, err error) {
	logFailure(r, log, err)
	w.Header().Set("Retry-After", "1")
	fail(w, http.StatusServiceUnavailable, "the file storage is unavailable: try again later")
}

func logFailure(r *http.Request, log *slog.Logger, err error) {
	if r.Context().Err() == nil {
		cmp.Or(log, slog.Default()).ErrorContext(r.Context(), "file request failed",
			"method", r.Method, "path", r.URL.Path, "err", err)
	}
}
