package filetus

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

const (
	maxClientMetadata = 16 << 10
	maxFilename       = 1024
)

var storableType = regexp.MustCompile(`^[ -~]{0,255}$`)

// dataStore adapts uploads to the interfaces of tusd.
type dataStore struct{ h *Handler }

func (s dataStore) NewUpload(ctx context.Context, info tusd.FileInfo) (tusd.Upload, error) {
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

func (u *upload) create(ctx context.Context, r *http.Request) error {
	if hook := u.h.cfg.OnCreate; hook != nil {
		chosen := u.Upload
		if err := hook(r, &chosen); err != nil {
			return err
		}
		chosen.ID, chosen.Size = u.ID, u.Size
		u.Upload = chosen
	}
	if err := filestore.CheckKey(u.Key); err != nil {
		return Reject(http.StatusBadRequest, fmt.Sprint("the file cannot have this name: ", err))
	}
	// With the attributes of the file, this write fails now if the store would refuse them later.
	return u.write(ctx, u.state, u.attributes())
}

func (s dataStore) GetUpload(ctx context.Context, id string) (tusd.Upload, error) {
	u, err := s.h.load(ctx, id)
	return u, s.h.clientError(ctx, id, err)
}

func (dataStore) AsTerminatableUpload(u tusd.Upload) tusd.TerminatableUpload { return u.(*upload) }

func (dataStore) AsLengthDeclarableUpload(u tusd.Upload) tusd.LengthDeclarableUpload {
	return u.(*upload)
}

// GetInfo first finishes an upload whose last request failed, because clients take an offset that
// equals the size as success.
func (u *upload) GetInfo(ctx context.Context) (info tusd.FileInfo, err error) {
	if u.Offset == u.Size {
		err = u.FinishUpload(ctx)
	}
	return tusd.FileInfo{
		ID: u.ID, Size: max(u.Size, 0), SizeIsDeferred: u.Size < 0, Offset: u.Offset,
		MetaData: u.ClientMetadata,
	}, err
}

func (u *upload) WriteChunk(ctx context.Context, offset int64, src io.Reader) (int64, error) {
	if exchangeOf(ctx).request.ContentLength > u.remaining() { // tusd omits this for a deferred length.
		return 0, tusd.ErrSizeExceeded
	}
	err := u.receive(ctx, src)
	return u.Offset - offset, u.h.clientError(ctx, u.ID, err)
}

func (u *upload) DeclareLength(ctx context.Context, length int64) error {
	next := u.state
	next.Size = length
	return u.h.clientError(ctx, u.ID, u.advance(ctx, next))
}

// FinishUpload outlives its request. Otherwise a file that takes longer to join than a proxy waits
// would never be finished.
func (u *upload) FinishUpload(ctx context.Context) error {
	if u.Phase == completed {
		return nil
	}
	_ = http.NewResponseController(exchangeOf(ctx)).SetWriteDeadline(time.Time{}) // It may have none.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(u.h.cfg.TTL, time.Hour))
	defer cancel()
	_, err, _ := u.h.finishing.Do(u.ID, func() (any, error) { return nil, u.h.finish(ctx, u.ID) })
	return u.h.clientError(ctx, u.ID, err)
}

// Terminate cancels an upload. It does not delete a finished file.
func (u *upload) Terminate(ctx context.Context) error {
	return u.h.clientError(ctx, u.ID, u.h.remove(ctx, u.ID))
}

// GetReader is not called, because downloads are disabled.
func (u *upload) GetReader(context.Context) (io.ReadCloser, error) {
	return nil, tusd.ErrNotImplemented
}
