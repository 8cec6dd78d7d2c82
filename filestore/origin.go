package filestore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
)

const (
	directoryIDKey = Reserved + "directory-id" // written by dirstore

	// fewExtras is the number of deletions below which their share says nothing about the source.
	fewExtras = 5
	// An unknown source may delete unknownRatio objects for each that the target keeps. The recorded
	// source is known to be the right store, so it may delete recordedRatio for each that it has: a
	// cleanup rarely removes more than nine tenths of a store, whereas a missing mount does.
	unknownRatio, recordedRatio = 3, 9
)

var errWrongSource = errors.New("check that the source is mounted and is the right store; " +
	"if it really has changed so much, set CopyOptions.DeleteMost")

// origin determines whether the source of a Copy is the store that the target is a copy of. A mount
// point can hold stray files, which the target may have too, so common keys do not prove that.
type origin struct {
	id       string // of the source, or "" if it has none
	recorded string // the ID of the last source that had all of the target's objects, or ""
}

// originKey names the object of the target that holds origin.recorded for a prefix.
func originKey(prefix string) string {
	return fmt.Sprintf("%sorigin/%x", Reserved, sha256.Sum256([]byte(prefix)))
}

// readOrigin reads the ID of the source, and the ID that the target has recorded for prefix or else
// for the whole store. It treats an ID that cannot be read as missing.
func readOrigin(ctx context.Context, from, to *Store, prefix string) origin {
	first := func(s *Store, keys ...string) string {
		for _, key := range keys {
			if b, err := s.read(ctx, key); err == nil {
				return string(b)
			}
		}
		return ""
	}

	return origin{first(from, directoryIDKey, storeIDKey), first(to, originKey(prefix), originKey(""))}
}

// record notes the source in the target. A failure leaves the earlier limits of checkDeletion in
// force, so it does not fail the Copy.
func (o origin) record(ctx context.Context, to *Store, prefix string) {
	if o.id != o.recorded {
		_, _ = to.driver.Put(ctx, originKey(prefix), strings.NewReader(o.id), &PutOptions{Size: int64(len(o.id))})
	}
}

// checkDeletion returns errWrongSource if the target would lose too much; see CopyOptions.Delete.
// deleted and kept count the objects of the target that the source lacks and has. listed counts the
// objects of the source, but the count may have stopped once it reached deleted.
func (o origin) checkDeletion(deleted, kept, listed int64) error {
	var tooMany bool
	switch o.recorded {
	case "": // No source is recorded.
		tooMany = deleted >= fewExtras && deleted > unknownRatio*kept
	case o.id: // A folder inside it may still be unmounted.
		tooMany = deleted >= fewExtras && deleted > recordedRatio*listed
	default: // The target is a copy of another store.
		tooMany = deleted >= kept
	}

	if !tooMany {
		return nil
	}
	return fmt.Errorf("the source lacks %d of the target's %d objects, so nothing was changed: %w",
		deleted, deleted+kept, errWrongSource)
}
