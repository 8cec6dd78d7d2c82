package filetus

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime/debug"

	tusd "github.com/tus/tusd/v2/pkg/handler"
)

// callPrefix begins the name of an empty object among the parts that stands for a call of
// OnComplete. It is written before the call and deleted if that fails, so one that remains means
// that the application may have recorded the file.
const callPrefix = "call-"

// validate calls OnValidate and records its verdict.
func (u *upload) validate(ctx context.Context) error {
	parts, err := u.allParts(ctx)
	if err != nil {
		return u.asDamaged(ctx, err)
	}

	c := newContent(ctx, u.h.cfg.Store, parts)
	if c.size() != u.Size {
		return errDamaged
	}

	err = recovering("OnValidate", func() error {
		return u.h.cfg.OnValidate(ctx, u.forHook(), c.cached())
	})

	// A hook may take a failed read for a malformed file, or for a harmless one.
	if readErr := c.close(); readErr != nil {
		return u.asDamaged(ctx, readErr)
	}
	if isFinal(err) {
		return u.reject(ctx, err)
	}
	if err != nil {
		return err
	}

	u.Validated = true
	return u.checkUnchanged(ctx)
}

// callOnComplete calls the hook, and leaves a record of the call unless it fails.
func (u *upload) callOnComplete(ctx context.Context) error {
	if u.h.cfg.OnComplete == nil {
		return nil
	}

	store := u.h.cfg.Store
	call := u.h.partsDir(u.ID) + callPrefix + rand.Text()
	if _, err := store.WriteFile(ctx, call, nil, nil); err != nil {
		return err
	}

	// A cancellation that has not seen the record has changed the state by now.
	err := u.checkUnchanged(ctx)
	if err == nil {
		err = recovering("OnComplete", func() error { return u.h.cfg.OnComplete(ctx, u.forHook()) })
	}

	if err != nil {
		_ = store.Delete(ctx, call) // If it remains, a cancellation calls the hook once more.
	}
	return err
}

// undecided reports whether the client has cancelled the upload while its file is under its key and
// a call of OnComplete has no known result. Only another call can decide whether the file may go.
func (u *upload) undecided(ctx context.Context) (bool, error) {
	if u.Rejection == nil || u.Rejection.Code != tusd.ErrNotFound.ErrorCode {
		return false, nil
	}

	if called, err := u.hasCallRecord(ctx); !called {
		return false, err
	}

	o, err := u.claimedFile(ctx)
	return o != nil, err
}

// hasCallRecord reports whether there is a record of a call of OnComplete.
func (u *upload) hasCallRecord(ctx context.Context) (bool, error) {
	for _, err := range u.h.cfg.Store.List(ctx, u.h.partsDir(u.ID)+callPrefix, "") {
		return err == nil, err
	}
	return false, nil
}

// inferJoined recovers the phase of an upload whose node has died during or after OnComplete. The
// file must not be stored again, because the application may have moved or replaced it.
func (u *upload) inferJoined(ctx context.Context) error {
	if !u.unconfirmed() || u.Phase == joined {
		return nil
	}

	called, err := u.hasCallRecord(ctx)
	if called {
		u.Phase = joined
	}
	return err
}

// recovering turns a panic of a hook into an error, since no HTTP server is above it to recover.
func recovering(name string, hook func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in %s: %v\n%s", name, p, debug.Stack())
		}
	}()
	return hook()
}
