package filetus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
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
// their number. It never deletes a finished file. The error names each upload that it could not
// remove. Call it from a scheduled job if you do not use Run.
func (h *Handler) Cleanup(ctx context.Context) (removed int, err error) {
	var errs []error
	prefix, cutoff := h.cfg.Prefix+"/", time.Now().Add(-h.cfg.TTL)
	for folder, err := range h.cfg.Store.List(ctx, prefix, "/") {
		if err != nil {
			errs = append(errs, fmt.Errorf("filetus: cleanup: %w", err))
			break
		}
		id, ok := strings.CutSuffix(strings.TrimPrefix(folder.Key, prefix), folderSuffix)
		if !ok || !validID.MatchString(id) {
			continue
		}
		idle, err := h.idleSince(ctx, id, cutoff)
		if idle {
			if err = h.remove(ctx, id); err == nil {
				removed++
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("filetus: cleanup of %s: %w", id, err))
		}
	}
	return removed, errors.Join(errs...)
}

// idleSince looks at all objects of an upload, because a crash can leave parts without a state.
func (h *Handler) idleSince(ctx context.Context, id string, cutoff time.Time) (idle bool, err error) {
	for o, err := range h.cfg.Store.List(ctx, h.folder(id), "") {
		if err != nil || o.Modified.After(cutoff) {
			return false, err
		}
		idle = true
	}
	return idle, nil
}

// remove deletes the state first, so that no client resumes an upload that has lost parts.
func (h *Handler) remove(ctx context.Context, id string) error {
	err := h.cfg.Store.Delete(ctx, h.stateKey(id))
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		_, err = h.cfg.Store.RemovePrefix(ctx, h.folder(id))
	}
	return err
}
