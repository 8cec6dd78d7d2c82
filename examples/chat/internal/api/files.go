package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"mime"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/google/uuid"

	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filehttp"
)

const uploads = "uploads/"

// fileKey matches the keys of uploads; no other object can be requested. The key of a picture has
// its dimensions, so that pages can reserve space.
var fileKey = regexp.MustCompile(`^uploads/\d{4}-\d{2}/[0-9a-f-]{36}(\.(\d{1,5})x(\d{1,5}))?/[A-Za-z0-9._-]{1,100}$`)

var unsafeName = regexp.MustCompile(`[^A-Za-z0-9._-]+`)

// plain matches the types that browsers never execute. All others are served as
// application/octet-stream.
var plain = regexp.MustCompile(`^(image/(png|jpeg|gif|webp)|audio/[a-z0-9.+-]+|video/[a-z0-9.+-]+|text/plain|application/(pdf|zip))$`)

// headBytes is how much of an upload is read to recognize a picture and its dimensions.
const headBytes = 256 << 10

// maxName is the longest file name that is kept, in bytes.
const maxName = 1024

// fileName returns the name under which an upload is downloaded.
func fileName(given string) string {
	name := strings.ToValidUTF8(given[strings.LastIndexAny(given, `/\`)+1:], "_")
	hidden := func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Bidi_Control) }
	if strings.TrimSpace(name) == "" || len(name) > maxName || strings.ContainsFunc(name, hidden) {
		return filestore.KeyFromName(name)
	}
	return name
}

// newKey returns an unused key. Its last segment is an ASCII form of name, which every store accepts.
// If that form differs from name, it contains "-" or begins with "file", which tells the page to ask
// for the real name.
func newKey(name, size string) string {
	name = unsafeName.ReplaceAllString(name, "-")
	if trimmed := strings.Trim(name, "-."); trimmed != name || len(name) > 100 {
		name = strings.TrimRight(strings.TrimLeft(name, "-"), "-.")
		name = "file" + name[max(len(name)-96, 0):]
	}
	return uploads + time.Now().UTC().Format("2006-01") + "/" + uuid.NewString() + size + "/" + name
}

// upload stores the body under a new key; ?name= is the file's name. Only the uploader can read the
// file until a message refers to it.
func (s *API) upload(w http.ResponseWriter, r *http.Request, user store.User) {
	limit := s.Config().FileSettings.MaxFileSize
	tooLarge := "the file is larger than " + sizeText(limit)
	if r.ContentLength > limit {
		Fail(w, http.StatusRequestEntityTooLarge, tooLarge)
		return
	}
	if !s.mayPost(w, user) {
		return
	}

	body := newSteady(w, http.MaxBytesReader(w, r.Body, limit))
	head := make([]byte, headBytes)
	n, err := io.ReadFull(body, head)
	head = head[:n]
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		Fail(w, http.StatusRequestEntityTooLarge, tooLarge)
		return
	case err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		Fail(w, http.StatusBadRequest, "the file is incomplete")
		return
	}

	size := ""
	if p, ok := pictureOf(head); ok {
		size = fmt.Sprintf(".%dx%d", p.width, p.height)
	}
	name := fileName(r.URL.Query().Get("name"))
	key := newKey(name, size)
	kind := kindOf(r.Header.Get("Content-Type"), head)

	// The upload is recorded first, so that RemoveUploads knows every file in the store.
	if err = s.store.AddFile(r.Context(), key, user.Name); err != nil {
		s.Broken(w, r, err)
		return
	}

	rest := io.MultiReader(bytes.NewReader(head), body)
	opts := &filestore.PutOptions{Size: max(r.ContentLength, 0), ContentType: kind}
	if s.Files.Capabilities().Headers {
		opts.Filename = name
	}
	o, err := s.Files.Put(r.Context(), key, rest, opts)
	switch {
	case errors.As(err, &large):
		Fail(w, http.StatusRequestEntityTooLarge, tooLarge)
	case err != nil:
		s.Broken(w, r, err)
	default:
		s.stats.uploads.Add(1)
		s.wrote(w, r)
		Reply(w, http.StatusCreated, map[string]any{"key": key, "name": name, "size": o.Size, "type": kind})
	}
}

// sizeText formats a size in the largest unit that it reaches. It rounds down, so that a file over
// a limit is also larger than the text says.
func sizeText(bytes int64) string {
	for i, unit := range []string{"GiB", "MiB", "KiB"} {
		if n := float64(bytes) / float64(int64(1)<<(30-10*i)); n >= 1 {
			return fmt.Sprint(math.Floor(n*10)/10, " ", unit)
		}
	}
	return fmt.Sprint(bytes, " bytes")
}

// kindOf returns the content type of a file. It is detected for pictures, and taken from the client
// otherwise.
func kindOf(declared string, head []byte) string {
	if seen := http.DetectContentType(head); strings.HasPrefix(seen, "image/") {
		return seen
	}
	kind, _, err := mime.ParseMediaType(declared)
	if err != nil || strings.HasPrefix(kind, "image/") {
		return "application/octet-stream"
	}
	return kind
}

// mayRead reports whether the user uploaded the file or may enter the room of its message.
func (s *API) mayRead(w http.ResponseWriter, r *http.Request, user store.User, key string) bool {
	ctx, cancel := s.untilMasterFails(r.Context())
	defer cancel()

	f := store.File{}
	err := store.ErrNotFound
	if fileKey.MatchString(key) {
		f, err = s.store.File(ctx, key)
	}
	if err == nil && (f.Message != "" || f.User != user.Name) {
		_, err = s.Access.room(ctx, user.Name, f.Room)
	}

	switch {
	case errors.Is(err, store.ErrNotFound):
		Fail(w, http.StatusNotFound, "there is no such file")
	case err != nil:
		s.Broken(w, r, err)
	}
	return err == nil
}

func (s *API) download(w http.ResponseWriter, r *http.Request, user store.User) {
	if key := r.PathValue("key"); s.mayRead(w, r, user, key) {
		s.send(w, r, key)
	}
}

// send serves an object, or the requested range of it.
func (s *API) send(w http.ResponseWriter, r *http.Request, key string) {
	open := s.Files.Open
	if r.Method == http.MethodHead || r.Header.Get("Range") != "" || r.Header.Get("If-None-Match") != "" {
		open = s.Files.OpenLazy // The response may need little or none of the content.
	}
	f, err := open(r.Context(), key)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		Fail(w, http.StatusNotFound, "there is no such file")
		return
	case err != nil:
		s.Broken(w, r, err)
		return
	}
	defer f.Close()

	kind := f.Object().ContentType
	if !plain.MatchString(kind) {
		kind = "application/octet-stream"
	}

	w.Header().Set("Etag", `"1"`) // A key never has another content, and all releases must agree.
	filehttp.ServeFile(newSteady(w, nil), r, f, &filehttp.Options{
		ContentType:  kind,
		Inline:       strings.HasPrefix(kind, "image/"),
		CacheControl: "private, max-age=31536000, immutable",
		Logger:       s.Log,
	})
}

// fileLimiter returns middleware that lets its handlers together use three quarters of MaxRequests,
// so that storage that hangs cannot crowd out messages.
func (s *API) fileLimiter() func(http.HandlerFunc) http.HandlerFunc {
	var inFlight atomic.Int64
	return func(next http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			defer inFlight.Add(-1)
			all := int64(s.Config().ServiceSettings.MaxRequests)
			n := inFlight.Add(1)
			if n > all-all/4 {
				s.stats.refused.Add(1)
				retryLater(w, "this server is busy with other files: try again")
				return
			}
			next(w, r)
		}
	}
}

// uploadAge is how long an upload waits for its message.
const uploadAge = 24 * time.Hour

// RemoveUploads removes the files of deleted messages and the uploads that have waited too long,
// with their previews.
func (s *API) RemoveUploads(ctx context.Context) error {
	const batch = 100
	for {
		keys, err := s.store.Abandoned(ctx, time.Now().Add(-uploadAge), batch)
		if err != nil {
			return err
		}

		for _, key := range keys {
			for _, k := range []string{key, previewKey(key)} { // makePreview relies on this order.
				if err := s.Files.Delete(ctx, k); err != nil && !errors.Is(err, fs.ErrNotExist) {
					return err
				}
			}
			if err := s.store.Forget(ctx, key); err != nil {
				return err
			}
		}

		if len(keys) < batch {
			return nil
		}
	}
}
