package filehttp

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"sync/atomic"

	"github.com/nines-go/nines/filestore"
)

// storableType matches the content types that filestore.PutOptions can hold.
var storableType = regexp.MustCompile(`^[ -~]{0,255}$`)

// upload stores the body of a request whose signature has been verified.
func (s *Signer) upload(w http.ResponseWriter, r *http.Request, store *filestore.Store, key string, query url.Values) {
	size, _ := strconv.ParseInt(query.Get("size"), 10, 64)
	limit := cmp.Or(size, s.cfg.MaxUpload, defaultMaxUpload)

	contentType := r.Header.Get("Content-Type")
	if want := query.Get("type"); want != "" && contentType != want {
		fail(w, http.StatusForbidden, "the link requires Content-Type: "+want)
		return
	}
	if !storableType.MatchString(contentType) {
		fail(w, http.StatusBadRequest, "Content-Type must be at most 255 bytes of printable ASCII")
		return
	}

	// A body whose declared length exceeds the limit is refused without being read.
	var o filestore.Object
	var err error = &http.MaxBytesError{Limit: limit}
	content := &clientReader{r: http.MaxBytesReader(w, r.Body, limit), size: cmp.Or(size, max(r.ContentLength, 0))}
	if r.ContentLength <= limit {
		o, err = store.Put(r.Context(), key, content, &filestore.PutOptions{
			Size:        content.size,
			ContentType: contentType,
			Filename:    query.Get("name"),
		})
	}

	switch _, tooLarge := errors.AsType[*http.MaxBytesError](err); {
	case err == nil:
		w.Header().Set("Etag", etag(o))
	case tooLarge:
		w.Header().Set("Connection", "close") // Otherwise the server first reads a short body.
		fail(w, http.StatusRequestEntityTooLarge, fmt.Sprintf("the link allows %d bytes", limit))
	case content.failed.Load():
		fail(w, http.StatusBadRequest, "the file is incomplete: send it again")
	case errors.Is(err, filestore.ErrInvalidKey), errors.Is(err, filestore.ErrReadOnly):
		fail(w, http.StatusConflict, "no file can be stored under this name")
	default:
		unavailable(w, r, s.cfg.Logger, err)
	}
}

// clientReader is the body of an upload. It notes its own failure, because a lost connection to the
// storage can give Put the same error.
type clientReader struct {
	r      io.Reader
	size   int64 // the expected number of bytes, or 0 if unknown
	read   int64
	failed atomic.Bool // A Read can outlast Put.
}

func (c *clientReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.read += int64(n)
	if err != nil && (err != io.EOF || c.read < c.size) {
		c.failed.Store(true)
	}
	return n, err
}
