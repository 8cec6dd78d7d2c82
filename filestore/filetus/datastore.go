package filetus

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

const (
	maxClientMetadata = 16 << 10
	maxFilename       = 1024

	// A HEAD request must get its response before a proxy gives up. These are the times that it
	// waits for the upload's state, and then for the upload to finish.
	headLoadTimeout   = 5 * time.Second
	headFinishTimeout = 1500 * time.Millisecond
	// postFinishTimeout is how long a request that creates a whole file waits for it to finish.
	postFinishTimeout = 30 * time.Second
)

// storableType matches the content types that filestore.PutOptions can hold.
var storableType = regexp.MustCompile(`^[ -~]{0,255}$`)

// dataStore adapts uploads to the interfaces of tusd.
type dataStore struct{ h *Handler }

func (s dataStore) NewUpload(ctx context.Context, info tusd.FileInfo) (tusd.Upload, error) {
	exchangeOf(ctx).creates = true
	r := exchangeOf(ctx).request
	u := &upload{h: s.h, state: state{Upload: describe(info), Header: r.Header.Get("Upload-Metadata")}}

	switch {
	case r.Header.Get("Upload-Concat") != "": // tusd would take each fragment for a whole file.
		return nil, tusd.ErrConcatenationUnsupported
	case len(u.Header) > maxClientMetadata:
		return nil, Reject(http.StatusBadRequest, "Upload-Metadata is longer than 16 KiB")
	case r.ContentLength > u.remaining():
		return nil, tusd.ErrSizeExceeded
	}
	return u, s.h.clientError(ctx, u.ID, u.create(ctx, r))
}

// describe returns a new Upload with the defaults that follow from the client's request.
func describe(info tusd.FileInfo) Upload {
	m := info.MetaData
	u := Upload{ID: rand.Text(), Size: info.Size, ClientMetadata: m}
	if info.SizeIsDeferred {
		u.Size = -1
	}

	u.Filename = strings.ToValidUTF8(cmp.Or(m["filename"], m["name"]), "_")
	segment := filestore.KeyFromName(u.Filename)
	if len(u.Filename) > maxFilename || strings.ContainsFunc(u.Filename, unicode.IsControl) {
		u.Filename = segment
	}

	if kind := cmp.Or(m["filetype"], m["type"]); storableType.MatchString(kind) {
		u.ContentType = strings.TrimSpace(kind)
	}

	u.Key = "uploads/" + u.ID + "/" + segment
	return u
}

// create calls OnCreate, which cannot change the ID or the size, and writes the first state.
func (u *upload) create(ctx context.Context, r *http.Request) error {
	if hook := u.h.cfg.OnCreate; hook != nil {
		chosen := u.Upload
		if err := hook(r, &chosen); err != nil {
			return err
		}
		chosen.ID = u.ID
		chosen.Size = u.Size
		u.Upload = chosen
	}

	if err := filestore.CheckKey(u.Key); err != nil {
		return Reject(http.StatusBadRequest, fmt.Sprint("the file cannot have this name: ", err))
	}

	u.Layout = newLayout(&u.h.cfg, u.Size)
	// With the attributes of the file, this write fails now if the store would refuse them later.
	err := u.writeState(ctx, u.state, u.attributes())
	if errors.Is(err, fs.ErrInvalid) {
		u.h.cfg.Logger.WarnContext(ctx, "upload attributes are refused", "upload", u.ID, "err", err)
		return Reject(http.StatusBadRequest, "the file cannot have this name, type or metadata")
	}
	return err
}

// GetUpload loads an upload and calls OnRequest. An upload that has all its bytes does not expire
// before it is confirmed or rejected.
func (s dataStore) GetUpload(ctx context.Context, id string) (tusd.Upload, error) {
	if exchangeOf(ctx).isHead() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, headLoadTimeout+s.h.testSlack)
		defer cancel()
	}

	u, err := s.h.load(ctx, id)
	if err == nil && time.Since(u.Updated) > s.h.cfg.TTL && !u.unconfirmed() { // It has expired.
		err = tusd.ErrNotFound
	}

	if hook := s.h.cfg.OnRequest; hook != nil && err == nil {
		err = hook(exchangeOf(ctx).request.WithContext(ctx), u.forHook())
	}
	return u, s.h.clientError(ctx, id, err)
}

// forHook returns a copy of the Upload, through which a hook cannot change the state.
func (u *upload) forHook() Upload {
	c := u.Upload
	c.Metadata = maps.Clone(c.Metadata)
	c.ClientMetadata = maps.Clone(c.ClientMetadata)
	return c
}

func (dataStore) AsTerminatableUpload(u tusd.Upload) tusd.TerminatableUpload { return u.(*upload) }

func (dataStore) AsLengthDeclarableUpload(u tusd.Upload) tusd.LengthDeclarableUpload {
	return u.(*upload)
}

// GetInfo first finishes an upload whose last request failed, because clients take an offset that
// equals the size as success.
func (u *upload) GetInfo(ctx context.Context) (info tusd.FileInfo, err error) {
	info = tusd.FileInfo{
		ID:             u.ID,
		Size:           max(u.Size, 0),
		SizeIsDeferred: u.Size < 0,
		Offset:         u.Offset,
		MetaData:       u.ClientMetadata,
	}

	if u.Offset == u.Size {
		err = u.FinishUpload(ctx)
	}

	// A client that got the rejection in response to HEAD would upload the file again. It is asked
	// for the last byte instead, and gets the rejection and its message in response to that.
	if exchangeOf(ctx).isHead() && u.hasUnsentRejection() && u.Size > 0 && isFinal(err) {
		info.Offset--
		return info, nil
	}
	return info, err
}

func (u *upload) WriteChunk(ctx context.Context, offset int64, src io.Reader) (int64, error) {
	if exchangeOf(ctx).request.ContentLength > u.remaining() { // tusd omits this for a deferred length.
		return 0, tusd.ErrSizeExceeded
	}
	err := u.receive(ctx, src, exchangeOf(ctx).request.ContentLength)
	return u.Offset - offset, u.h.clientError(ctx, u.ID, err)
}

func (u *upload) DeclareLength(ctx context.Context, length int64) error {
	next := u.state
	next.Size = length
	return u.h.clientError(ctx, u.ID, u.advance(ctx, next))
}

// FinishUpload does not fail the request that creates an upload if a retry could succeed, because
// the client would start another upload. The response asks for the last byte again instead. An
// empty file has none, so its upload is cancelled.
func (u *upload) FinishUpload(ctx context.Context) error {
	x := exchangeOf(ctx)
	err := u.awaitFinish(ctx)
	if err == nil || isFinal(err) || !x.creates {
		return err
	}

	if u.Size > 0 {
		x.offset = strconv.FormatInt(u.Size-1, 10)
		return nil
	}

	if now, err := u.h.load(ctx, u.ID); err == nil && now.unconfirmed() {
		_ = now.Terminate(ctx) // It logs its error, and Cleanup takes over.
	}
	return err
}

// awaitFinish waits for work that outlives its request. Otherwise a file that takes longer to join
// than a proxy waits would never be finished.
func (u *upload) awaitFinish(ctx context.Context) error {
	if u.Phase == completed {
		return nil
	}

	x := exchangeOf(ctx)
	_ = http.NewResponseController(x).SetWriteDeadline(time.Time{}) // It may have none.

	var timeout <-chan time.Time
	if x.isHead() {
		timeout = time.After(headFinishTimeout + u.h.testSlack)
	} else if x.creates && u.Size > 0 {
		timeout = time.After(postFinishTimeout + u.h.testSlack)
	}

	// The work gets a copy of the upload and its own context, because it may outlive this request.
	// Concurrent requests on this node share it.
	h := u.h
	id := u.ID
	view := *u
	u.savedLastByte = false
	finished := h.finishing.DoChan(id, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(h.cfg.TTL, time.Hour))
		defer cancel()
		return nil, h.publicError(ctx, id, view.finish(ctx))
	})

	select {
	case result := <-finished:
		if isFinal(result.Err) {
			u.noteRejection(ctx)
		}
		return h.clientError(ctx, id, result.Err)
	case <-timeout:
	case <-ctx.Done():
	}
	return errLocked
}

// noteRejection reloads the state, and records it if the client is about to receive a rejection.
// After a failure the client still gets the rejection, so errors are ignored.
func (u *upload) noteRejection(ctx context.Context) {
	now, err := u.h.load(ctx, u.ID)
	if err != nil || now.Rejection == nil {
		return
	}

	*u = *now
	if x := exchangeOf(ctx); !u.Rejection.Sent && !x.isHead() && x.request.Context().Err() == nil {
		u.Rejection.Sent = true
		_ = u.advance(ctx, u.state)
	}
}

// Terminate cancels an upload. It keeps the file if OnComplete has accepted it, and otherwise
// withdraws it. The state of such an upload stays, because a node may still be finishing it. If the
// result of a call of OnComplete is unknown, finish decides, now or during Cleanup.
func (u *upload) Terminate(ctx context.Context) error {
	if u.Offset != u.Size || u.Phase == completed || u.h.cfg.OnComplete == nil {
		return u.h.clientError(ctx, u.ID, u.h.remove(ctx, u.ID))
	}

	if err := u.reject(ctx, tusd.ErrNotFound); err != nil {
		return u.h.clientError(ctx, u.ID, err)
	}

	undecided, err := u.undecided(ctx)
	if undecided {
		ctx, cancel := context.WithTimeout(ctx, headFinishTimeout+u.h.testSlack)
		defer cancel()
		_ = u.awaitFinish(ctx) // It logs its error.
	} else if err == nil {
		err = u.withdraw(ctx)
	}
	return u.h.clientError(ctx, u.ID, err)
}

// GetReader is not called, because downloads are disabled.
func (u *upload) GetReader(context.Context) (io.ReadCloser, error) {
	return nil, tusd.ErrNotImplemented
}
