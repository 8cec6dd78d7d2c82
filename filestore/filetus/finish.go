package filetus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

var (
	errDamaged = tusd.NewError("ERR_UPLOAD_DAMAGED", "the stored upload is damaged: start it again",
		http.StatusGone)
	errUnstorable = tusd.NewError("ERR_UPLOAD_KEY", "no file can be stored under this name",
		http.StatusBadRequest)
)

// finish completes an upload that has all its bytes, or waits while another node does. If the upload
// is rejected, finish withdraws its file and returns the rejection. It works on a copy of u.
func (u upload) finish(ctx context.Context) error {
	if !u.savedLastByte {
		now, err := u.h.loadUnleased(ctx, u.ID)
		if err != nil {
			return err
		}
		u = *now
	}

	if u.Offset != u.Size {
		return tusd.ErrMismatchOffset
	}

	// The lease keeps other nodes from repeating the work; see lease.go.
	release := func() {}
	if u.unconfirmed() {
		release = u.holdLease(ctx)
	}

	err := u.complete(ctx)
	// After a failure, the state is saved without its Finisher and with the steps that are done.
	if err != nil && u.unconfirmed() {
		hasUnsavedSteps := u.step() != u.storedStep
		if u.Finisher != "" || hasUnsavedSteps {
			u.Finisher = ""
			_ = u.advance(ctx, u.state) // Otherwise the lease expires, and steps are repeated.
		}
	}
	release()
	if err != nil {
		return err
	}

	err = u.h.cfg.Store.RemoveParts(ctx, u.h.partsDir(u.ID))
	if err = errors.Join(err, u.endClaim(ctx)); err != nil {
		u.h.cfg.Logger.WarnContext(ctx, "upload parts are left for cleanup", "upload", u.ID, "err", err)
	}
	return nil
}

// complete takes an upload through the remaining phases.
//
// Several nodes may do this at once. If OnComplete succeeds on one of them, that outweighs a
// rejection or cancellation on another, because the application has then recorded the file.
func (u *upload) complete(ctx context.Context) (err error) {
	if !u.savedLastByte {
		if err := u.inferJoined(ctx); err != nil {
			return err
		}
	}

	// Each iteration takes one step: it withdraws a rejected file, moves towards storing the file,
	// records that OnComplete has accepted it, or calls OnComplete.
	for accepted := false; u.Phase < completed; {
		var undecided bool
		if undecided, err = u.undecided(ctx); err != nil {
			return err
		}

		switch {
		case u.Rejection != nil && !accepted && !undecided:
			if err := u.withdraw(ctx); err != nil {
				return fmt.Errorf("the rejected file %q cannot be withdrawn: %w", u.Key, err)
			}
			return u.Rejection.err()
		case u.Phase == receiving && (accepted || !undecided):
			err = u.nextBeforeJoined(ctx, accepted)
		case accepted:
			next := u.state
			next.Phase = completed
			err = u.advance(ctx, next)
		default:
			err = u.callOnComplete(ctx)
			accepted = err == nil
			if isFinal(err) {
				err = u.reject(ctx, err)
			}
		}

		if err != nil {
			// The cause may be another node that was faster and has removed the parts.
			now, loadErr := u.h.load(ctx, u.ID)
			if loadErr != nil {
				return loadErr
			}
			if now.storedStep == u.storedStep {
				return err
			}
			*u = *now
		}
	}
	return nil
}

// nextBeforeJoined takes the next step of an upload whose file is not stored yet.
func (u *upload) nextBeforeJoined(ctx context.Context, accepted bool) error {
	switch {
	case u.Layout != nil && u.Layout.Parts > 0 && u.Layout.Offset < u.Size:
		// The client has declared the length after the last byte.
		next, err := u.merge(ctx, u.state)
		if err != nil {
			return err
		}
		return u.advance(ctx, next)
	case u.h.cfg.OnValidate != nil && !u.Validated && !accepted:
		return u.validate(ctx)
	}
	return u.publish(ctx)
}

// asDamaged returns errDamaged if err means that a part is missing or has changed, and otherwise
// err.
func (u *upload) asDamaged(ctx context.Context, err error) error {
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, filestore.ErrCorrupt) {
		return err
	}
	u.h.cfg.Logger.WarnContext(ctx, "upload parts cannot be joined", "upload", u.ID, "err", err)
	return errDamaged
}

// publish stores the file under its key. It needs the key's lock if an upload could be withdrawn from
// there.
func (u *upload) publish(ctx context.Context) error {
	if u.h.cfg.OnComplete == nil || u.hasOwnKey() {
		return u.storeFile(ctx)
	}

	return u.withKeyLock(ctx, toPublish, func(ctx context.Context) error {
		if err := u.checkUnchanged(ctx); err != nil { // Another node may have been faster.
			return err
		}
		return u.storeFile(ctx)
	})
}

// hasOwnKey reports whether no other upload has the same key, as with the default one.
func (u *upload) hasOwnKey() bool { return strings.Contains(u.Key, u.ID) }

// storeFile joins the parts under the upload's key, and moves the upload to the phase joined. Only
// with OnComplete can the file be rejected afterwards, so only then is the write reversible.
func (u *upload) storeFile(ctx context.Context) (err error) {
	if u.h.cfg.OnComplete == nil {
		_, err = u.join(ctx, u.attributes(), nil)
	} else {
		err = u.joinReversibly(ctx)
	}

	switch {
	case errors.Is(err, filestore.ErrInvalidKey):
		u.h.cfg.Logger.WarnContext(ctx, "upload key is refused", "upload", u.ID, "err", err)
		return errUnstorable
	case err != nil:
		return u.asDamaged(ctx, err)
	}

	if u.Rejection == nil {
		u.Phase = joined
		return nil
	}

	// The rejection is cleared in the store at once, or other nodes would withdraw the file again.
	next := u.state
	next.Phase = joined
	next.Rejection = nil
	return u.advance(ctx, next)
}

// join writes the finished file. The storage joins the parts if it can. Otherwise they are streamed
// through this node, which checks their SHA-256. If beforeCommit is not nil, it is called after the
// last byte, and its error prevents the write.
func (u *upload) join(ctx context.Context, opts *filestore.PutOptions, beforeCommit func() error) (filestore.Object, error) {
	parts, err := u.allParts(ctx)
	if err != nil {
		return filestore.Object{}, err
	}

	sum, err := u.hash()
	if err != nil {
		return filestore.Object{}, err
	}
	opts.Size = u.Size
	opts.SHA256 = sum.Sum(nil)

	if u.Layout.describes(parts) {
		o, err := u.h.cfg.Store.JoinParts(ctx, u.Key, parts, opts, beforeCommit)

		// The parts are streamed after all if one has another version, so that their SHA-256
		// decides, or if the storage cannot join them. If it may be a condition that the storage
		// refuses, the caller first tries again without it.
		conditional := opts.IfAbsent || opts.IfMatch != ""
		cannotJoin := !conditional && errors.Is(err, errors.ErrUnsupported)
		if !errors.Is(err, filestore.ErrCorrupt) && !cannotJoin {
			return o, err
		}
	}

	r, w := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() {
		err := u.copyParts(ctx, w, parts)
		if err == nil && beforeCommit != nil {
			err = beforeCommit()
		}
		w.CloseWithError(err)
	})

	o, err := u.h.cfg.Store.Put(ctx, u.Key, r, opts)
	r.Close()
	wg.Wait()
	return o, err
}
