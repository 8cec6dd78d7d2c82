// Package attempt follows the requests of one write. An SDK repeats a failed request and returns
// only the last response, which may be a refusal that an earlier attempt has caused.
package attempt

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/outcome"
)

// statusClientGone is what a proxy records when it has stopped waiting for the storage.
const statusClientGone = 499

// A Log records whether an attempt may have taken effect. It is safe for concurrent use.
type Log struct {
	lost        atomic.Bool // an attempt had no clear response, and may even be running still
	unavailable atomic.Bool // an attempt had status 503, which stands for throttling or a failure
}

// NoteStatus records an attempt that had a response.
func (l *Log) NoteStatus(status int) {
	switch {
	case status == http.StatusServiceUnavailable:
		l.unavailable.Store(true)
	case status == http.StatusNotImplemented, status == http.StatusInsufficientStorage: // refusals
	case status < http.StatusMultipleChoices, status >= statusClientGone:
		l.lost.Store(true)
	}
}

// NoteError records an attempt that had no response. One that could not connect has had no effect.
func (l *Log) NoteError(err error) {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		if op.Op == "dial" || op.Op == "proxyconnect" {
			return
		}
	}
	l.lost.Store(true)
}

// InDoubt reports whether an attempt may have taken effect.
func (l *Log) InDoubt() bool { return l.lost.Load() || l.unavailable.Load() }

// refusals mean to a caller that nothing was stored, or that it can repeat the call.
var refusals = []error{
	filestore.ErrPrecondition, filestore.ErrBusy, filestore.ErrCorrupt,
	fs.ErrExist, fs.ErrNotExist, errors.ErrUnsupported,
}

// IsRefusal reports whether a caller takes err to mean that nothing was stored.
func IsRefusal(err error) bool {
	return slices.ContainsFunc(refusals, func(target error) bool { return errors.Is(err, target) })
}

// A Lookup is the result of reading an object's attributes after a failed write.
type Lookup struct {
	Version string
	Err     error
}

// satisfies reports whether the condition of opts is known to hold still.
func (l Lookup) satisfies(opts *filestore.PutOptions) bool {
	if opts.IfAbsent {
		return errors.Is(l.Err, fs.ErrNotExist)
	}
	return l.Err == nil && l.Version == opts.IfMatch
}

// Resolve returns the error for a write that has failed with err, and whose own object the lookup
// has not found. That is err, unless it refuses a conditional write that may have been stored.
func (l *Log) Resolve(ctx context.Context, opts *filestore.PutOptions, err error, found Lookup) error {
	conditional := opts.IfAbsent || opts.IfMatch != ""
	if !conditional || !l.InDoubt() || !IsRefusal(err) {
		return err
	}

	// If no attempt had worse than status 503 and the condition still holds, nothing was stored.
	throttled := errors.Is(err, filestore.ErrBusy) && !l.lost.Load() && found.satisfies(opts)
	if throttled {
		return err
	}
	return Unknown(ctx, err)
}

// Unknown returns the error for a write that was refused after an attempt that is in doubt. It does
// not wrap the refusal.
func Unknown(ctx context.Context, refusal error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w: an attempt had no clear response, and the last one failed (%v): "+
		"read the object before you repeat the call", outcome.ErrUnknown, refusal)
}
