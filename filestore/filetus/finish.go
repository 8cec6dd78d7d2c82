package filetus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"runtime/debug"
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

// finish takes an upload that has all its bytes through the remaining phases. If the upload is
// rejected, finish withdraws its file and returns the rejection.
//
// Several nodes may do this at once. If OnComplete succeeds on one of them, that outweighs a
// rejection or cancellation on another, because the application has then recorded the file.
func (h *Handler) finish(ctx context.Context, id string) error {
	u, err := h.load(ctx, id)
	if err != nil {
		return err
	}
	if u.Offset != u.Size {
		return tusd.ErrMismatchOffset
	}
	for accepted := false; u.Phase < completed; {
		switch {
		case u.Rejection != nil && !accepted:
			if err := u.withdraw(ctx); err != nil {
				return fmt.Errorf("the rejected file %q cannot be withdrawn: %w", u.Key, err)
			}
			return u.Rejection.err()
		case u.Phase == receiving:
			err = u.publish(ctx)
		case accepted:
			next := u.state
			next.Phase = completed
			err = u.advance(ctx, next)
		default:
			err = u.callOnComplete(ctx)
			if accepted = err == nil; isFinal(err) {
				err = u.reject(ctx, err)
			}
		}
		if err != nil {
			// The cause may be another node that was faster and has removed the parts.
			now, loadErr := h.load(ctx, id)
			if loadErr != nil {
				return loadErr
			}
			if now.step() == u.step() {
				return err
			}
			u = now
		}
	}
	_, err = h.cfg.Store.RemovePrefix(ctx, h.partsDir(id))
	if err = errors.Join(err, u.release(ctx)); err != nil {
		h.cfg.Logger.WarnContext(ctx, "upload parts are left for cleanup", "upload", id, "err", err)
	}
	return nil
}

// callOnComplete turns a panic into an error, since no HTTP server is above it to recover.
func (u *upload) callOnComplete(ctx context.Context) (err error) {
	if u.h.cfg.OnComplete == nil {
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in OnComplete: %v\n%s", p, debug.Stack())
		}
	}()
	return u.h.cfg.OnComplete(ctx, u.Upload)
}

// publish stores the file under its key.
func (u *upload) publish(ctx context.Context) (err error) {
	if u.h.cfg.OnComplete == nil {
		_, err = u.join(ctx, u.attributes(), nil)
	} else {
		err = u.joinReversibly(ctx)
	}
	switch {
	case errors.Is(err, filestore.ErrInvalidKey):
		u.h.cfg.Logger.WarnContext(ctx, "upload key is refused", "upload", u.ID, "err", err)
		return errUnstorable
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, filestore.ErrCorrupt):
		u.h.cfg.Logger.WarnContext(ctx, "upload parts cannot be joined", "upload", u.ID, "err", err)
		return errDamaged
	case err != nil:
		return err
	}
	next := u.state
	next.Phase, next.Rejection = joined, nil
	return u.advance(ctx, next)
}

// join streams the parts into the finished file. If beforeCommit is not nil, it is called after the
// last byte, and its error prevents the write.
func (u *upload) join(ctx context.Context, opts *filestore.PutOptions, beforeCommit func() error) (filestore.Object, error) {
	names, err := u.partNames(ctx)
	if err != nil {
		return filestore.Object{}, err
	}
	sum, err := u.hash()
	if err != nil {
		return filestore.Object{}, err
	}
	opts.Size, opts.SHA256 = u.Size, sum.Sum(nil)
	r, w := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() {
		err := u.copyParts(ctx, w, names)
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
