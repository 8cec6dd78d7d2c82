package filetus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Run calls Cleanup at once and then four times per Config.TTL, and logs its errors. It returns
// nil when ctx ends. Any number of nodes may run it.
func (h *Handler) Run(ctx context.Context) error {
	for {
		if _, err := h.Cleanup(ctx); err != nil && ctx.Err() == nil {
			h.cfg.Logger.WarnContext(ctx, "upload cleanup failed", "err", err)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(h.cfg.TTL / 4):
		}
	}
}

// Cleanup removes the state and parts of all uploads without progress for Config.TTL, and returns
// their number. It first finishes an upload that has all its bytes, which may call OnComplete, and
// keeps the upload if that fails. It never deletes a file that OnComplete has accepted. The error
// names each upload that it could not finish or remove. Call it from a scheduled job if you do not
// use Run.
func (h *Handler) Cleanup(ctx context.Context) (removed int, err error) {
	var errs []error
	prefix := h.cfg.Prefix + "/"
	cutoff := time.Now().Add(-h.cfg.TTL)

	for entry, err := range h.cfg.Store.List(ctx, prefix, "/") {
		if err != nil {
			errs = append(errs, fmt.Errorf("filetus: cleanup: %w", err))
			break
		}
		id, ok := strings.CutSuffix(strings.TrimPrefix(entry.Key, prefix), folderSuffix)
		if !ok || !validID.MatchString(id) {
			continue
		}

		idle, err := h.idleSince(ctx, id, cutoff)
		if idle {
			if err = h.finishIdle(ctx, id); err == nil {
				err = h.remove(ctx, id)
			}
			if err == nil {
				removed++
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("filetus: cleanup of %s: %w", id, err))
		}
	}

	if err := errors.Join(h.removeStaleClaims(ctx), h.removeTickets(ctx, cutoff)); err != nil {
		errs = append(errs, fmt.Errorf("filetus: cleanup: %w", err))
	}
	return removed, errors.Join(errs...)
}

// finishIdle finishes an idle upload, so that removing it leaves no file that the application does
// not know of.
func (h *Handler) finishIdle(ctx context.Context, id string) error {
	u, err := h.load(ctx, id)
	switch {
	case isFinal(err): // The state is missing or damaged.
		return nil
	case err != nil:
		return err
	case u.Rejection != nil: // Its file is withdrawn, unless finish has to decide that.
		if undecided, err := u.undecided(ctx); err != nil {
			return err
		} else if !undecided {
			return u.withdraw(ctx)
		}
	case !u.unconfirmed(): // It is completed, or lacks bytes.
		return nil
	}

	o, err := h.statUncached(ctx, u.Key)
	if err = cmp.Or(err, u.inferJoined(ctx)); err != nil {
		return err
	}
	writtenLater := o != nil && o.Modified.After(u.savedAt)
	if !u.isContentOf(o) && (u.Phase == joined || writtenLater) {
		return nil // The key has been written or deleted since, and that must stand.
	}

	// A request on this node may be finishing the upload already. Cleanup then shares its result.
	select {
	case result := <-h.finishing.DoChan(id, func() (any, error) { return nil, u.finish(ctx) }):
		err = result.Err
	case <-ctx.Done():
		err = ctx.Err()
	}

	if err != nil && !isFinal(err) {
		return fmt.Errorf("the file %q is not confirmed: %w", u.Key, err)
	}
	return nil
}

// removeStaleClaims deletes the claims of all uploads that are gone.
func (h *Handler) removeStaleClaims(ctx context.Context) error {
	var errs []error
	for entry, err := range h.cfg.Store.List(ctx, h.cfg.Prefix+"/", "/") {
		if err == nil && validClaim.MatchString(strings.TrimPrefix(entry.Key, h.cfg.Prefix+"/")) {
			err = h.removeStaleClaim(ctx, entry.Key)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// removeStaleClaim deletes a claim whose upload is gone.
func (h *Handler) removeStaleClaim(ctx context.Context, key string) error {
	id, err := h.cfg.Store.ReadFile(ctx, key)
	if err == nil {
		if _, err = h.load(ctx, strings.TrimSuffix(string(id), acceptedSuffix)); isFinal(err) {
			err = h.cfg.Store.Delete(ctx, key)
		}
	}
	return ignoreMissing(err)
}

// idleSince reports whether an upload has objects, none of which was written after cutoff. It looks
// at all of them, because a crash can leave parts without a state.
func (h *Handler) idleSince(ctx context.Context, id string, cutoff time.Time) (idle bool, err error) {
	for o, err := range h.cfg.Store.List(ctx, h.folder(id), "") {
		if err != nil || o.Modified.After(cutoff) {
			return false, err
		}
		idle = true
	}
	return idle, nil
}

// remove deletes all objects of an upload. It deletes the state first, so that no client resumes an
// upload that has lost parts.
func (h *Handler) remove(ctx context.Context, id string) error {
	err := h.cfg.Store.Delete(ctx, h.stateKey(id))
	if err = ignoreMissing(err); err == nil {
		err = h.cfg.Store.RemoveParts(ctx, h.partsDir(id))
	}
	if err == nil {
		_, err = h.cfg.Store.RemovePrefix(ctx, h.folder(id))
	}
	return err
}
