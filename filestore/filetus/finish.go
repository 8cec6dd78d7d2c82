package filetus

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"sync"

	tusd "github.com/tus/tusd/v2/pkg/handler"

	"github.com/nines-go/nines/filestore"
)

var errDamaged = tusd.NewError("ERR_UPLOAD_DAMAGED", "the stored upload is damaged: start it again",
	http.StatusGone)

// finish takes an upload that has all its bytes through the remaining phases.
func (h *Handler) finish(ctx context.Context, id string) error {
	u, err := h.load(ctx, id)
	if err != nil {
		return err
	}
	if u.Offset != u.Size {
		return tusd.ErrMismatchOffset
	}
	for u.Phase < completed {
		if err := u.nextPhase(ctx); err != nil {
			// The cause may be another node that was faster and has removed the parts.
			now, loadErr := h.load(ctx, id)
			if loadErr != nil {
				return loadErr
			}
			if now.Phase <= u.Phase {
				return err
			}
			u = now
		}
	}
	if _, err := h.cfg.Store.RemovePrefix(ctx, h.partsDir(id)); err != nil {
		h.cfg.Logger.WarnContext(ctx, "upload parts are left for cleanup", "upload", id, "err", err)
	}
	return nil
}

func (u *upload) nextPhase(ctx context.Context) (err error) {
	switch hook := u.h.cfg.OnComplete; {
	case u.Phase == receiving:
		err = u.join(ctx)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, filestore.ErrCorrupt) {
			u.h.cfg.Logger.WarnContext(ctx, "upload parts cannot be joined", "upload", u.ID, "err", err)
			err = errDamaged
		}
	case u.Phase == joined && hook != nil:
		err = hook(ctx, u.Upload)
	}
	if err != nil {
		return err
	}
	next := u.state
	next.Phase++
	return u.advance(ctx, next)
}

// join streams the parts into the finished file.
func (u *upload) join(ctx context.Context) error {
	names, err := u.partNames(ctx)
	if err != nil {
		return err
	}
	sum, err := u.hash()
	if err != nil {
		return err
	}
	opts := u.attributes()
	opts.Size, opts.SHA256 = u.Size, sum.Sum(nil)
	r, w := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() { w.CloseWithError(u.copyParts(ctx, w, names)) })
	_, err = u.h.cfg.Store.Put(ctx, u.Key, r, opts)
	r.Close()
	wg.Wait()
	return err
}
