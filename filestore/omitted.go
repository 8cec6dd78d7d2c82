package filestore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"
)

const (
	maxNamed    = 100   // files that the text of an error names
	maxFailures = 10000 // failed files after which RemovePrefix and Zip give up
)

// OmittedError is returned by List, RemovePrefix and Zip after they have handled every file except
// the ones in Files. Its text names the first 100.
type OmittedError struct {
	// Files maps the name of each omitted file or folder to the cause. The cause wraps
	// ErrInvalidKey if the name cannot be used as a key, as with a link to a folder.
	Files map[string]error
}

// Error names the omitted files and the causes.
func (e *OmittedError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d omitted:", len(e.Files))

	for i, name := range e.names() {
		if i == maxNamed {
			fmt.Fprintf(&b, "\nand %d more", len(e.Files)-i)
			break
		}
		fmt.Fprintf(&b, "\n%q: %v", name, e.Files[name])
	}
	return b.String()
}

// Unwrap returns the causes.
func (e *OmittedError) Unwrap() []error { return slices.Collect(maps.Values(e.Files)) }

// OnlyInvalidKeys reports whether every cause wraps ErrInvalidKey, so that nothing was omitted
// because the storage failed. A program that looks only for its own objects can ignore such an
// error.
func (e *OmittedError) OnlyInvalidKeys() bool {
	for _, cause := range e.Files {
		if !errors.Is(cause, ErrInvalidKey) {
			return false
		}
	}
	return true
}

func (e *OmittedError) names() []string { return slices.Sorted(maps.Keys(e.Files)) }

// omissions collects the files that a bulk call could not handle.
type omissions map[string]error

// ignoreOmitted returns nil for an OmittedError, and any other error unchanged.
func ignoreOmitted(err error) error { return omissions{}.merge(err) }

// merge takes over the files of an OmittedError and returns nil. It returns other errors unchanged.
func (m omissions) merge(err error) error {
	if omitted, ok := errors.AsType[*OmittedError](err); ok {
		maps.Copy(m, omitted.Files)
		return nil
	}
	return err
}

// fail records that an operation on key failed. It returns an error if the bulk call should stop
// because the fault is not that of one file. To avoid waiting for one timeout per file during an
// outage, it tests the storage each time the number of omissions has doubled.
func (m omissions) fail(ctx context.Context, s *Store, key string, cause error) error {
	m[key] = cause
	if ctx.Err() != nil || s.closed.Load() || len(m) >= maxFailures {
		return errors.Join(ctx.Err(), cause)
	}

	if bits.OnesCount(uint(len(m))) == 1 && s.checkPrefix(key) == nil {
		if _, err := s.isListed(ctx, key); err != nil {
			return errors.Join(cause, err)
		}
	}
	return nil
}

// err returns an *OmittedError for the collected files, or nil if there are none.
func (m omissions) err(op, prefix string) error {
	if len(m) == 0 {
		return nil
	}
	return fmt.Errorf("filestore: %s %q: %w", op, prefix, &OmittedError{Files: m})
}

// isListed reports whether a listing shows key. A proxy that has lost its route also responds with
// "not found", so only a listing proves that an object is gone.
func (s *Store) isListed(ctx context.Context, key string) (bool, error) {
	for o, err := range s.List(ctx, key, "/") {
		if omitted, ok := errors.AsType[*OmittedError](err); ok {
			return omitted.Files[key] != nil, nil
		}
		return o.Key == key, err // A key sorts before all that begin with it.
	}
	return false, nil
}
