package gcsstore

import (
	"context"
	"errors"
	"io/fs"

	"cloud.google.com/go/storage"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
)

// Delete looks the generation up first. A request that may have taken effect is repeated only for
// that generation, because another writer may have created the object again.
func (d *driver) Delete(ctx context.Context, key string) error {
	before, err := d.bucket.Object(key).Attrs(ctx)
	err = translate(ctx, err)
	if err != nil && !errors.Is(err, fs.ErrPermission) { // A role may allow deleting without reading.
		return err
	}

	var attempts attempt.Log
	err = d.bucket.Object(key).Retryer(storage.WithErrorFunc(func(err error) bool {
		noteAttempt(&attempts, err)
		return !attempts.InDoubt() && storage.ShouldRetry(err)
	})).Delete(ctx)
	if !attempts.InDoubt() || !storage.ShouldRetry(err) || before == nil {
		return translate(ctx, err)
	}

	err = d.bucket.Object(key).If(storage.Conditions{GenerationMatch: before.Generation}).Delete(ctx)
	switch err = translate(ctx, err); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, filestore.ErrPrecondition):
		return attempt.Unknown(ctx, err)
	}
	return err
}
