package filetus

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"regexp"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

// OnComplete finds the file under its key, so a rejection has to undo the write. Two records make
// that possible on any node: a copy of the earlier file under the key, and a claim. A claim is a
// small object that names the unconfirmed upload that wrote one version of a key. Only a claimed
// version is ever withdrawn, so a rejection does not touch what others have written since.

const claimSuffix = ".claim"

var validClaim = regexp.MustCompile(`^[0-9a-f]{64}` + regexp.QuoteMeta(claimSuffix) + `$`)

// rejection is the stored response to an upload that was rejected or cancelled.
type rejection struct {
	Status  int    `json:"status"`
	Code    string `json:"code"`
	Message string `json:"message"`
	Sent    bool   `json:"sent,omitempty"` // the client knows of it
}

func (r *rejection) err() error { return tusd.NewError(r.Code, r.Message, r.Status) }

// isFinal reports whether err is a response that no retry of the same upload can change.
func isFinal(err error) bool {
	response, ok := errors.AsType[tusd.Error](err)
	switch status := response.HTTPResponse.StatusCode; status {
	case http.StatusRequestTimeout, http.StatusLocked, http.StatusTooManyRequests:
		return false
	default:
		return ok && status/100 == 4 && !errors.Is(err, tusd.ErrMismatchOffset)
	}
}

// reject records the final response cause. The phase goes back, because the file is about to be
// withdrawn and a node of an older release must not call OnComplete without it.
func (u *upload) reject(ctx context.Context, cause error) error {
	if u.Phase == joined && !u.Prepared { // An older release stored the file and made no claim.
		o, err := u.h.current(ctx, u.Key)
		if err == nil && o != nil && !o.Modified.After(u.saved) {
			err = u.claim(ctx)
		}
		if err != nil {
			return err
		}
	}
	response, _ := errors.AsType[tusd.Error](cause)
	next := u.state
	next.Phase, next.Rejection = receiving, &rejection{
		Status: response.HTTPResponse.StatusCode, Code: response.ErrorCode, Message: response.Message,
		Sent: errors.Is(cause, tusd.ErrNotFound), // The client has cancelled the upload itself.
	}
	return u.advance(ctx, next)
}

// keepEarlier saves the file that the upload is about to replace. Each attempt uses a new name,
// because a slow node may be copying the upload's own file. The state names the right copy.
func (u *upload) keepEarlier(ctx context.Context) error {
	next := u.state
	next.Prepared = true
	o, err := u.h.current(ctx, u.Key)
	if o != nil {
		if next.EarlierOwner, err = u.h.owner(ctx, o); err != nil {
			return err
		}
		next.Earlier = "earlier-" + rand.Text()
		_, err = u.h.cfg.Store.Copy(ctx, u.Key, u.h.partsDir(u.ID)+next.Earlier)
	}
	// A damaged file must not block the upload that replaces it.
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, filestore.ErrCorrupt) {
		next.Earlier, next.EarlierOwner = "", ""
	} else if err != nil {
		return err
	}
	return u.advance(ctx, next)
}

// withdraw replaces the upload's file with the earlier one, or deletes it. It can be repeated.
func (u *upload) withdraw(ctx context.Context) error {
	store := u.h.cfg.Store
	o, err := u.claimed(ctx)
	if o == nil {
		return err
	}
	if u.Earlier == "" {
		err = ignoreMissing(store.Delete(ctx, u.Key))
	} else {
		_, err = store.Copy(ctx, u.h.partsDir(u.ID)+u.Earlier, u.Key)
	}
	if err == nil {
		err = ignoreMissing(store.Delete(ctx, u.h.claimKey(o)))
	}
	if err != nil || u.EarlierOwner == "" || u.EarlierOwner == u.ID {
		return err
	}
	// The restored file belongs to another upload, which may have been rejected in the meantime.
	other, err := u.h.load(ctx, u.EarlierOwner)
	if errors.Is(err, tusd.ErrNotFound) || err == nil && other.Phase == completed {
		return nil
	}
	if err == nil {
		err = other.claim(ctx)
	}
	if err == nil && other.Rejection != nil {
		err = other.withdraw(ctx)
	}
	return err
}

// claim records that the upload wrote the file under its key, if that has the upload's content.
func (u *upload) claim(ctx context.Context) error {
	o, err := u.h.current(ctx, u.Key)
	if u.isContentOf(o) {
		_, err = u.h.cfg.Store.WriteFile(ctx, u.h.claimKey(o), []byte(u.ID), nil)
	}
	return err
}

// release deletes the claim of a completed upload.
func (u *upload) release(ctx context.Context) error {
	if !u.Prepared {
		return nil
	}
	o, err := u.claimed(ctx)
	if o == nil {
		return err
	}
	return ignoreMissing(u.h.cfg.Store.Delete(ctx, u.h.claimKey(o)))
}

// claimed returns the file under the upload's key if the upload has claimed it, or else nil.
func (u *upload) claimed(ctx context.Context) (*filestore.Object, error) {
	o, err := u.h.current(ctx, u.Key)
	if o == nil {
		return nil, err
	}
	if id, err := u.h.owner(ctx, o); id != u.ID {
		return nil, err
	}
	return o, nil
}

func (u *upload) isContentOf(o *filestore.Object) bool {
	sum, err := u.hash()
	return o != nil && err == nil && bytes.Equal(o.SHA256, sum.Sum(nil))
}

// owner returns the ID of the upload that has claimed o, or "".
func (h *Handler) owner(ctx context.Context, o *filestore.Object) (string, error) {
	id, err := h.cfg.Store.ReadFile(ctx, h.claimKey(o))
	return string(id), ignoreMissing(err)
}

// claimKey includes the time, because S3 gives equal content the same version.
func (h *Handler) claimKey(o *filestore.Object) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d", o.Key, o.Version, o.Modified.Unix()))
	return fmt.Sprintf("%s/%x%s", h.cfg.Prefix, sum, claimSuffix)
}

// current returns the attributes of the file under key, or nil if there is none. It opens the file,
// because Stat may be served from the cache of a network file system.
func (h *Handler) current(ctx context.Context, key string) (*filestore.Object, error) {
	r, o, err := h.cfg.Store.Get(ctx, key, &filestore.GetOptions{Length: 1})
	if errors.Is(err, filestore.ErrInvalidKey) {
		return nil, nil
	}
	if err != nil {
		return nil, ignoreMissing(err)
	}
	_ = r.Close()
	return &o, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
