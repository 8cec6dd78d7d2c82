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

const (
	claimSuffix = ".claim"
	// acceptedSuffix follows the ID in the claim of a completed upload.
	acceptedSuffix = " accepted"
	// joinAttempts limits the joins of one request. The last one replaces whatever is there, so
	// that an upload to a key that is written all the time still ends.
	joinAttempts = 4
)

var validClaim = regexp.MustCompile(`^[0-9a-f]{64}` + regexp.QuoteMeta(claimSuffix) + `$`)

// rejection is the stored response to an upload that was rejected or cancelled.
type rejection struct {
	Status  int    `json:"status"`
	Code    string `json:"code"`
	Message string `json:"message"`
	Sent    bool   `json:"sent,omitempty"` // the client knows of it
}

// err returns the stored response as an error.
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
// withdrawn.
func (u *upload) reject(ctx context.Context, cause error) error {
	if u.Phase == joined && !u.Prepared { // Release 0.1.0 stored the file and made no claim.
		o, err := u.h.statUncached(ctx, u.Key)
		if err == nil && o != nil && !o.Modified.After(u.savedAt) {
			err = u.claim(ctx, o.Version)
		}
		if err != nil {
			return err
		}
	}

	response, _ := errors.AsType[tusd.Error](cause)
	next := u.state
	next.Phase = receiving
	next.Rejection = &rejection{
		Status:  response.HTTPResponse.StatusCode,
		Code:    response.ErrorCode,
		Message: response.Message,
		Sent:    errors.Is(cause, tusd.ErrNotFound), // The client has cancelled the upload itself.
	}
	return u.advance(ctx, next)
}

// joinReversibly stores and claims the file, and has a copy of the one that it replaces. If the key
// is written during the join, it starts again, because a rejection would otherwise lose that write.
func (u *upload) joinReversibly(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		old, err := u.h.statUncached(ctx, u.Key)
		if err == nil {
			err = u.keepEarlier(ctx, old, attempt > 1 || u.savedLastByte)
		}
		if err != nil {
			return err
		}

		var o filestore.Object
		if attempt < joinAttempts {
			o, err = u.joinOver(ctx, old)
		} else {
			o, err = u.join(ctx, u.attributes(), nil)
		}
		if err == nil {
			return u.claim(ctx, o.Version)
		}

		keyWasWritten := errors.Is(err, filestore.ErrPrecondition) || errors.Is(err, fs.ErrExist)
		if !keyWasWritten || attempt == joinAttempts {
			return err
		}
		if err := u.checkUnchanged(ctx); err != nil {
			return err // Another node was faster.
		}
	}
}

// joinOver is a join that fails with ErrPrecondition or fs.ErrExist unless the key still holds old,
// which may be nil. Without a conditional write, it compares just before the file is committed.
func (u *upload) joinOver(ctx context.Context, old *filestore.Object) (filestore.Object, error) {
	opts := u.attributes()
	can := u.h.cfg.Store.Capabilities()
	opts.IfAbsent = old == nil && can.IfAbsent
	if old != nil && can.IfMatch {
		opts.IfMatch = old.Version
	}

	if opts.IfAbsent || opts.IfMatch != "" {
		// Some servers support conditions only for small objects.
		if o, err := u.join(ctx, opts, nil); !errors.Is(err, errors.ErrUnsupported) {
			return o, err
		}
	}

	return u.join(ctx, u.attributes(), func() error {
		now, err := u.h.statUncached(ctx, u.Key)
		if err == nil && stamp(now) != stamp(old) {
			err = filestore.ErrPrecondition
		}
		return err
	})
}

// keepEarlier saves o, the file that the upload is about to replace, unless that is done already or
// the upload has written o itself. recent is as for hasWritten.
//
// Each copy has a new name, because a slow node may be copying the upload's own file. The state
// names the right one.
func (u *upload) keepEarlier(ctx context.Context, o *filestore.Object, recent bool) (err error) {
	if u.Prepared && stamp(o) == u.EarlierStamp {
		return nil
	}

	next := u.state
	next.Prepared = true
	next.Earlier = ""
	next.EarlierOwner = ""
	next.EarlierStamp = stamp(o)
	if o != nil {
		owner, err := u.h.owner(ctx, o)
		if err != nil {
			return err
		}
		if u.Prepared && u.hasWritten(o, owner, recent) {
			return nil
		}
		next.Earlier = "earlier-" + rand.Text()
		next.EarlierOwner = owner
	}

	if next.Earlier != "" {
		_, err = u.h.cfg.Store.Copy(ctx, u.Key, u.h.partsDir(u.ID)+next.Earlier)
	}
	// A damaged file must not block the upload that replaces it.
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, filestore.ErrCorrupt) {
		next.Earlier = ""
		next.EarlierOwner = ""
	} else if err != nil {
		return err
	}
	return u.advance(ctx, next)
}

// hasWritten reports whether o is this upload's own file. owner is the ID of the upload that has
// claimed o, or "". A file with the upload's content and no claim is taken for the work of a node
// that died, unless it is recent: it has appeared during or before the first join.
func (u *upload) hasWritten(o *filestore.Object, owner string, recent bool) bool {
	return owner == u.ID || (owner == "" && !recent && u.isContentOf(o))
}

// withdraw replaces the upload's file with the earlier one, or deletes it. It can be repeated.
func (u *upload) withdraw(ctx context.Context) error {
	if o, err := u.claimedFile(ctx); o == nil {
		return err
	}

	return u.withKeyLock(ctx, toWithdraw, func(ctx context.Context) error {
		now, err := u.h.load(ctx, u.ID)
		if err != nil || now.Rejection == nil { // OnComplete may have succeeded on another node.
			return err
		}
		return now.withdrawLocked(ctx)
	})
}

// withdrawLocked is withdraw for a caller that holds the lock of the key.
func (u *upload) withdrawLocked(ctx context.Context) error {
	store := u.h.cfg.Store
	o, err := u.claimedFile(ctx)
	if o == nil {
		return err
	}

	var restored filestore.Object
	if u.Earlier == "" {
		err = ignoreMissing(store.Delete(ctx, u.Key))
	} else {
		restored, err = store.Copy(ctx, u.h.partsDir(u.ID)+u.Earlier, u.Key)
	}
	if err == nil {
		err = ignoreMissing(store.Delete(ctx, u.h.claimKey(o)))
	}
	if err != nil || u.EarlierOwner == "" || u.EarlierOwner == u.ID {
		return err
	}

	// The restored file belongs to another upload, which may have been rejected in the meantime.
	other, err := u.h.load(ctx, u.EarlierOwner)
	if errors.Is(err, tusd.ErrNotFound) || (err == nil && other.Phase == completed) {
		return nil
	}
	if err == nil {
		err = other.claim(ctx, restored.Version)
	}
	if err == nil && other.Rejection != nil {
		err = other.withdrawLocked(ctx)
	}
	return err
}

// claim records that the upload wrote the file under its key, if that has the given version and
// the upload's content.
func (u *upload) claim(ctx context.Context, version string) error {
	o, err := u.h.statUncached(ctx, u.Key)
	if u.isContentOf(o) && o.Version == version {
		_, err = u.h.cfg.Store.WriteFile(ctx, u.h.claimKey(o), []byte(u.ID), nil)
	}
	return err
}

// endClaim ends the claim of a completed upload. If others can have the same key, it leaves a
// record, because one with the same content would take an unclaimed file for its own; see
// hasWritten.
func (u *upload) endClaim(ctx context.Context) error {
	if !u.Prepared {
		return nil
	}

	o, err := u.claimedFile(ctx)
	if o == nil {
		return err
	}

	if u.hasOwnKey() {
		return ignoreMissing(u.h.cfg.Store.Delete(ctx, u.h.claimKey(o)))
	}
	_, err = u.h.cfg.Store.WriteFile(ctx, u.h.claimKey(o), []byte(u.ID+acceptedSuffix), nil)
	return err
}

// claimedFile returns the file under the upload's key if the upload has claimed it, or else nil.
func (u *upload) claimedFile(ctx context.Context) (*filestore.Object, error) {
	o, err := u.h.statUncached(ctx, u.Key)
	if o == nil {
		return nil, err
	}

	if id, err := u.h.owner(ctx, o); id != u.ID {
		return nil, err
	}
	return o, nil
}

// isContentOf reports whether o, which may be nil, has the checksum of the upload's bytes.
func (u *upload) isContentOf(o *filestore.Object) bool {
	sum, err := u.hash()
	return o != nil && err == nil && bytes.Equal(o.SHA256, sum.Sum(nil))
}

// owner returns the ID of the upload that has claimed o, or "".
func (h *Handler) owner(ctx context.Context, o *filestore.Object) (string, error) {
	id, err := h.cfg.Store.ReadFile(ctx, h.claimKey(o))
	return string(id), ignoreMissing(err)
}

// claimKey returns the key of the claim on one write of a file.
func (h *Handler) claimKey(o *filestore.Object) string {
	return h.cfg.Prefix + "/" + stamp(o) + claimSuffix
}

// stamp identifies one write of a key, and is "" for nil. It includes the time, because S3 gives
// equal content the same version.
func stamp(o *filestore.Object) string {
	if o == nil {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d", o.Key, o.Version, o.Modified.Unix()))
	return fmt.Sprintf("%x", sum)
}

// statUncached returns the attributes of the file under key, or nil if there is none. It opens the
// file, because Stat may be served from the cache of a network file system.
func (h *Handler) statUncached(ctx context.Context, key string) (*filestore.Object, error) {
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

// ignoreMissing returns nil for fs.ErrNotExist, and any other error as it is.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
